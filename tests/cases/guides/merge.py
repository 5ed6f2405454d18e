"""Adds the settings on standard input to a configuration file, as a reader does: new keys go into the sections that it has."""

import pathlib
import sys

import yaml


def merge(settings: dict, added: dict) -> None:
    for key, value in added.items():
        if isinstance(value, dict) and isinstance(settings.get(key), dict):
            merge(settings[key], value)
        elif value is None:
            settings.pop(key, None)
        else:
            settings[key] = value


file = pathlib.Path(sys.argv[1])
settings = yaml.safe_load(file.read_text())
merge(settings, yaml.safe_load(sys.stdin) or {})
file.write_text(yaml.safe_dump(settings, sort_keys=False))

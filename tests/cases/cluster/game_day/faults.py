"""A cluster behind the sample for nginx or haproxy: a power-off under traffic, network cuts, and a pause."""

import signal
import sys
import time
from functools import partial

from clients import Client, Traffic
from hosts import ANSWERS_WITHIN, SHARED, eventually, machines, start_balancer

CONFIG = f"""version: 0.1
storage:
  filesystem: {{rootdirectory: {SHARED}/storage}}
cluster:
  machines: [reg1.example.com:7000, reg2.example.com:7000, reg3.example.com:7000]
  secret: 0q3vJ8mZr1Xo5uYc7TnB2eKd9LwHs4Ag6PfVi+Ex/Rk=
http:
  addr: :443
  tls: {{certificate: /etc/roadstead/registry.crt, key: /etc/roadstead/registry.key}}
auth:
  htpasswd: {{realm: Registry, path: /etc/roadstead/htpasswd}}
"""


def wait_until_healthy(host):
    eventually(lambda: Client(host).call("GET", "/readyz"))
    eventually(lambda: host.run("roadstead cluster status"))


def power_off(balancer, lost, other):
    with Traffic([balancer] * 4) as traffic:
        traffic.wait_for_pushes(8)
        lost.power_off()
        traffic.wait_for_pushes(12)
    assert traffic.slowest < ANSWERS_WITHIN
    traffic.assert_nothing_lost(other)

    lost.heal()
    lost.run("systemctl start roadstead")
    wait_until_healthy(lost)
    return traffic


def abandon_pushes(balancer, disturbed, other, seconds, begin, end, *, are_first_requests=False):
    """Returns the tags that went back to the image of an abandoned request."""
    old = eventually(lambda: Client(other).push())
    new = eventually(lambda: Client(other).push())

    # The balancer chooses the machine, so it gets enough requests for all. Earlier requests fill its pool of connections.
    # Without them it has to connect, and turns to another machine when that times out.
    hosts = [disturbed] * 2 + [balancer] * 6
    fault = f"{seconds}s-{disturbed.short}"
    clients = {f"/v2/app/manifests/{fault}-at-{host.short}-{n}": Client(host) for n, host in enumerate(hosts)}
    for client in clients.values():
        if are_first_requests:
            client.connect_and_read_tickets()
        else:
            client.pull(old)

    begin()
    ends_at = time.monotonic() + seconds
    for tag, client in clients.items():
        client.send_head("PUT", tag, old)
    # haproxy may overlook the end of a connection whose body has come later than its head.
    time.sleep(0.1)
    for client in clients.values():
        client.send(old)
    time.sleep(1)

    # The first connection stays open, as at a proxy that does not pass on that its client has left.
    for client in list(clients.values())[1:]:
        client.close()
    for tag in clients:
        eventually(lambda tag=tag: Client(other).call("PUT", tag, new))
    time.sleep(max(0, ends_at - time.monotonic()))
    end()

    # TCP doubles its pauses, so the abandoned bytes arrive at most as long after the fault as it has lasted.
    time.sleep(seconds + 2)
    wait_until_healthy(disturbed)
    return [tag for tag in clients if Client(other).call("GET", tag).body != new]


with machines() as hosts:
    for host in hosts:
        host.run(f"echo '{CONFIG}' >/etc/roadstead/config.yml; systemctl start roadstead")
    first, second, third = hosts
    wait_until_healthy(first)
    balancer = start_balancer(sys.argv[1])
    eventually(lambda: Client(balancer).push())

    traffic = power_off(balancer, first, second)

    undone = abandon_pushes(balancer, second, third, 6, second.cut, second.heal)
    undone += abandon_pushes(balancer, third, first, 20, third.cut, third.heal)
    undone += abandon_pushes(balancer, first, second, 6, first.cut, first.heal, are_first_requests=True)
    pause = partial(first.signal, signal.SIGSTOP)
    resume = partial(first.signal, signal.SIGCONT)
    undone += abandon_pushes(balancer, first, second, 5, pause, resume)

    traffic.assert_nothing_lost(balancer)
    assert not undone, f"abandoned requests moved these tags back: {undone}"

# Builds the image (docs/migrating.md#image), with the paths, port, volume and arguments of registry:2 and registry:3. From the
# repository's root:
#
#   docker build --file deploy/image/Dockerfile --build-arg ROADSTEAD_COMMIT="$(git rev-parse HEAD)" --tag roadstead .
#
# deploy/image/build creates the same image without pulling a base image.
FROM rust:1-bookworm AS builder
WORKDIR /source
COPY . .
# The commit for `roadstead --version`: the build does not see .git.
ARG ROADSTEAD_COMMIT
RUN cargo build --locked --profile dist --package roadstead \
    && mkdir /out && cp target/dist/roadstead /out/
WORKDIR /out/share
RUN mkdir -p man/man1 bash-completion/completions zsh/site-functions fish/vendor_completions.d \
    && ../roadstead manual man/man1 \
    && ../roadstead completions bash >bash-completion/completions/roadstead \
    && ../roadstead completions zsh >zsh/site-functions/_roadstead \
    && ../roadstead completions fish >fish/vendor_completions.d/roadstead.fish

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=builder /out/roadstead /usr/local/bin/roadstead
COPY --from=builder /out/share /usr/local/share
COPY docs/*.md docs/*.png docs/*.svg /usr/local/share/doc/roadstead/docs/
RUN ln -s /usr/local/bin/roadstead /bin/registry \
    && ln -s /usr/local/bin/roadstead /usr/bin/htpasswd \
    && mkdir -p /var/lib/registry
COPY deploy/image/entrypoint.sh /entrypoint.sh
COPY deploy/image/config.yml /etc/docker/registry/config.yml
COPY deploy/image/config-v3.yml /etc/distribution/config.yml
COPY deploy/image/config.yml deploy/image/config-v3.yml /usr/share/roadstead/

# The user is root, as in the CNCF registry's image, so that a data directory of any owner works. `docker run --user 1000:1000`
# works if that user may write to the directory.
VOLUME /var/lib/registry
EXPOSE 5000
ENTRYPOINT ["/entrypoint.sh"]
CMD ["/etc/docker/registry/config.yml"]

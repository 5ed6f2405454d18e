# Builds the image (docs/migrating.md#image), with the paths, port, volume and arguments of registry:2 and registry:3. From the
# repository's root:
#
#   docker build --file deploy/image/Dockerfile --build-arg ROADSTEAD_COMMIT="$(git rev-parse HEAD)" --tag roadstead .
#
# deploy/image/build chooses the files. It can also make the image by itself, and then reads the last lines from here.
FROM rust:1-bookworm AS builder
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static ca-certificates netcat-traditional toybox
WORKDIR /source
COPY . .
# The commit for `roadstead --version`: the build does not see .git.
ARG ROADSTEAD_COMMIT
RUN deploy/image/build --directory /image

FROM scratch
COPY --from=builder /image /

# The user is root, as in the CNCF registry's image, so that a data directory of any owner works. `docker run --user 1000:1000`
# works if that user may write to the directory.
VOLUME /var/lib/registry
EXPOSE 5000
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ENTRYPOINT ["/entrypoint.sh"]
CMD ["/etc/docker/registry/config.yml"]

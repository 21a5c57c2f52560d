# For `make up` and `make test` on other systems: see docs/getting-started/quickstart.md#try-it-in-a-container.
FROM debian:13

COPY crates/local/install-packages crates/local/packages.txt /tmp/packages/
RUN apt-get update \
    && apt-get install -y --no-install-recommends build-essential ca-certificates curl git procps rustup socat tini \
    && /tmp/packages/install-packages \
    && rm -rf /tmp/packages /var/lib/apt/lists/* \
    && useradd --create-home --shell /bin/bash dev

USER dev
COPY packages/toolchain /etc/etcd-mesos-toolchain
RUN . /etc/etcd-mesos-toolchain && rustup toolchain install "$RUST" --profile minimal --component clippy,rustfmt

COPY --chown=dev:dev . /home/dev/etcd-mesos
WORKDIR /home/dev/etcd-mesos

# `make up` leaves detached processes, which PID 1 must reap.
ENTRYPOINT ["tini", "--"]
# The web UI listens on the container's loopback, which a published port does not reach.
CMD ["socat", "TCP-LISTEN:18080,fork,reuseaddr", "TCP:127.0.0.1:8080"]

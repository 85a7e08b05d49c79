# The LedgerMQ image holds the program, its libraries, their licences, CAs, and folders for volumes.
# It has no shell and no packages, and does not run as root.
#
# `docker compose up` builds the image, and needs BuildKit. The first build takes about 20 minutes
# on two cores of a 2 GHz Xeon. Later builds reuse the compiled dependencies.

FROM scratch AS runtime
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/ledgermq"]
# On this signal a broker hands its leaderships over, and forwards requests for up to 35 s. Give it
# `stop_grace_period: 45s`, or `docker stop --time 45`.
STOPSIGNAL SIGTERM

# To use an existing program, run `docker/files.sh PROGRAM FOLDER`, then
# `docker build --target given -f Dockerfile FOLDER`.
FROM runtime AS given
COPY files /
COPY --chown=65532:65532 volumes /nodes

FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
ENV CARGO_TARGET_DIR=/target
# scripts/env.sh compiles RocksDB several times faster than cargo does.
# All clones share these caches, so the script also makes cargo rebuild LedgerMQ's own crates
# whenever the sources differ from those of the last build.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/target,sharing=locked \
    scripts/env.sh >/tmp/variables && . /tmp/variables \
    && cargo build --locked --release -p ledgermq \
    && docker/files.sh /target/release/ledgermq /image

FROM runtime
COPY --from=build /image/files /
COPY --from=build --chown=65532:65532 /image/volumes /nodes

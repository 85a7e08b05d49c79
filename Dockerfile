# The LedgerMQ image holds the program, its libraries, their licences, CAs, the manual's site, and
# folders for volumes. It has no shell and no packages, and does not run as root.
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

# The console serves the manual's site. The image is of use without it, so a failure only warns.
FROM python:3.15-bookworm AS site
WORKDIR /source
# The tools have their own layer, which a change to a page keeps.
COPY scripts/lib/setup.sh scripts/lib/site.sh scripts/lib/
COPY scripts/manual/requirements.txt scripts/manual/
RUN bash -ec '. scripts/lib/setup.sh; . scripts/lib/site.sh; setup_site_generator; setup_site_search' \
    || echo "warning: the tools of the manual's site are not installed" >&2
COPY . .
RUN mkdir /doc && scripts/site.sh --out /doc/html \
    || { rm -rf /doc/html; echo "warning: the image lacks the manual's site: see docs/internals/manual.md" >&2; }

# A change to a file that only the site needs must not trigger a compilation. The next stage is
# cached by the contents of what remains here.
FROM rust:1.100-bookworm AS sources
WORKDIR /source
COPY . .
RUN rm -rf deploy docs ./*.md scripts/lib/site.sh scripts/manual scripts/site.sh

FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY --from=sources /source .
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
COPY --from=site /doc /usr/share/doc/ledgermq

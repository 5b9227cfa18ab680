# Builds the container image: docker build -t moon .
ARG BASE=debian:12-slim

FROM $BASE AS build
WORKDIR /src
COPY deploy/setup deploy/
RUN sh deploy/setup deps
COPY . .
RUN make -j"$(nproc)" && strip build/release/moon build/release/moonctl

FROM $BASE
LABEL org.opencontainers.image.title="Moon" \
      org.opencontainers.image.description="In-memory database that speaks the Redis protocol"
RUN apt-get update && apt-get install -y --no-install-recommends libjemalloc2 liburing2 libssl3 liblz4-1 libstemmer0d libutf8proc2 \
    libpcre2-8-0 libprotobuf-c1 libraft2 libhttp-parser2.9 libxxhash0 libedit2 libexpat1 libcurl4 libjavascriptcoregtk-4.1-0 \
    ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/build/release/moon /src/build/release/moonctl /usr/local/bin/
COPY deploy/container-entry /usr/local/bin/
# Group 0 may write, too: some platforms choose the user themselves.
RUN useradd --uid 10001 --no-create-home --home-dir /data moon && install -d -o moon -g 0 -m 770 /data
USER 10001
WORKDIR /data
VOLUME /data
# Protected mode stays on for both ports: without MOON_REQUIREPASS only the container itself is served.
ENV MOON_ADMIN_BIND="* -::*"
EXPOSE 6379 9100 16379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --start-period=10m \
    CMD MOONCTL_AUTH="${MOONCTL_AUTH:-default:$MOON_REQUIREPASS}" moonctl health --local || exit 1
ENTRYPOINT ["container-entry"]

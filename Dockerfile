# The sidecar as an image: one static binary, no shell, not root.
#
#   docker build --build-arg REVISION=$(git rev-parse --short=12 HEAD) -t ringside .
#
# With --platform linux/amd64,linux/arm64 Go cross-compiles, so nothing is emulated. --build-arg PROFILE=off builds
# faster, without profile-guided optimization.
#
# Mount the configuration at /etc/ringside/ringside.yaml, and a volume at /var/lib/ringside so that the last topology survives
# the container. In a pod it shares the network of the application's container: both meet on 127.0.0.1.

ARG VERSION=0.6.0-dev
ARG REVISION

FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION
ARG REVISION
ARG PROFILE=cmd/ringside/serve.pgo
ARG TARGETOS
ARG TARGETARCH
RUN CGO_ENABLED=0 GOOS=${TARGETOS} GOARCH=${TARGETARCH} go build -pgo=${PROFILE} -trimpath \
      -ldflags "-s -w -X main.released=${VERSION} -X main.revision=${REVISION}" -o /out/ringside ./cmd/ringside \
 && mkdir -p /out/state

FROM gcr.io/distroless/static-debian12:nonroot
ARG VERSION
ARG REVISION
LABEL org.opencontainers.image.title="ringside" \
      org.opencontainers.image.description="A sidecar between applications and Redis and PostgreSQL shards" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.base.name="gcr.io/distroless/static-debian12:nonroot"
COPY --from=build /out/ringside /ringside
COPY --from=build --chown=65532:65532 /out/state /var/lib/ringside
# By number, so that Kubernetes can verify runAsNonRoot.
USER 65532:65532
ENV STATE_DIRECTORY=/var/lib/ringside
VOLUME /var/lib/ringside
# The Redis, SQL and admin ports listen on loopback by default; gossip must reach the other pods.
EXPOSE 7946/tcp 7946/udp
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s --retries=3 \
  CMD ["/ringside", "health", "--admin", "127.0.0.1:6381"]
ENTRYPOINT ["/ringside"]
CMD ["serve", "-c", "/etc/ringside/ringside.yaml"]

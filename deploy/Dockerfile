# Builds an image from the source code. In the root of the repository, run:
#
#   docker build -f deploy/Dockerfile -t consortium \
#       --build-arg CONSORTIUM_BUILD_COMMIT="$(git rev-parse HEAD)" .
#
# deploy/steps/image builds an image with the same layout and settings without a container engine.
# Keep the two in step.

FROM rust:1.100-bookworm AS build
ARG CONSORTIUM_BUILD_COMMIT
COPY . /src
RUN cargo install --locked --path /src --root /usr/local

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 10001 -g 10001 -m 700 /member
COPY --from=build /usr/local/bin/consortium /usr/local/bin/
USER 10001:10001
ENV HOME=/member
WORKDIR /member
EXPOSE 7100/tcp 7100/udp 7200/tcp
ENTRYPOINT ["consortium"]
CMD ["start", "--dir", "/member"]

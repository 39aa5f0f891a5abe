# docker build -t cairnfs -f deploy/docker/Dockerfile .      (from the root of the repository)
# build.sh makes the same image without Docker: it takes the place of the first stage.
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends busybox fuse3 libgssapi-krb5-2
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p cairn && deploy/docker/assemble.sh target/release/cairn /image

FROM scratch
COPY --from=build /image/root /
COPY --from=build --chown=999:999 /image/home /var/lib/
ENV PATH=/usr/bin:/bin HOME=/var/lib/cairn
USER 999:999
VOLUME /var/lib/cairn
EXPOSE 7400 7480 7500 7580 8020 9000 9866 9870
ENTRYPOINT ["/usr/bin/cairn"]
CMD ["--help"]

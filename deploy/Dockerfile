# In the root of the repository: docker build -f deploy/Dockerfile -t stonelogd:0.1.10 .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN CARGO_PROFILE_RELEASE_STRIP=true cargo build --release --locked -p stonelogd && mkdir /empty

# This base has the C library and the public certificate authorities, and no shell.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /source/target/release/stonelogd /usr/local/bin/stonelogd
# A new volume gets the owner of this directory.
COPY --from=build --chown=65532:65532 /empty /var/lib/stonelogd
USER 65532:65532
# The data is in a folder of the volume, so that a restore can write a new one beside it.
ENV STONELOGD_DATA=/var/lib/stonelogd/data
VOLUME /var/lib/stonelogd
EXPOSE 9092 10092
ENTRYPOINT ["/usr/local/bin/stonelogd"]

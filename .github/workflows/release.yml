# Publishes a version when its tag is pushed. CONTRIBUTING.md lists the settings that this needs.
# After a partial failure, rerun the failed jobs: they accept what is already published.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions: {}

concurrency: release-${{ github.ref }}

defaults:
  run:
    shell: bash

env:
  NODE_VERSION: 24.24.0
  REGISTRY: ${{ vars.IMAGE_REGISTRY }}
  REGISTRY_USER: ${{ vars.IMAGE_REGISTRY_USER }}

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: read
    outputs:
      version: ${{ steps.names.outputs.version }}
      image: ${{ steps.names.outputs.image }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ env.NODE_VERSION }}
      - name: Check the tag and the settings
        id: names
        run: |
          version=$(node -p 'require("./package.json").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but package.json has version $version"
            exit 1
          fi
          : "${REGISTRY:?set the repository variable IMAGE_REGISTRY}"
          : "${REGISTRY_USER:?set the repository variable IMAGE_REGISTRY_USER}"
          printf '%s\n' "version=$version" "image=${REGISTRY,,}/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"
      - run: npm run release
        env:
          RELEASE_IMAGE: ${{ steps.names.outputs.image }}
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: release
          overwrite: true

  gate:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
    container:
      image: node:24.24.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-version: 2.9.0-0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  # Before npm and PyPI, where a version can never be replaced.
  image:
    needs: [build, gate]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    environment: release
    permissions:
      contents: read
    env:
      VERSION: ${{ needs.build.outputs.version }}
      IMAGE: ${{ needs.build.outputs.image }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with: { name: release, path: release }
      - name: Log in
        env:
          TOKEN: ${{ secrets.IMAGE_REGISTRY_TOKEN }}
        run: |
          : "${TOKEN:?set the secret IMAGE_REGISTRY_TOKEN}"
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$TOKEN"
          helm registry login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$TOKEN"
      - name: Publish the image
        run: |
          if docker manifest inspect "$IMAGE:$VERSION"; then exit; fi
          docker build --tag "$IMAGE:$VERSION" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA" .
          docker run --rm "$IMAGE:$VERSION" --version
          docker push "$IMAGE:$VERSION"
      - name: Publish the chart
        run: |
          charts=oci://${IMAGE%/*}/charts
          helm show chart "$charts/leasehold" --version "$VERSION" ||
            helm push "release/leasehold-chart-$VERSION.tgz" "$charts"

  npm:
    needs: [build, image]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ env.NODE_VERSION }}
      - uses: actions/download-artifact@v4
        with: { name: release, path: release }
      - env:
          VERSION: ${{ needs.build.outputs.version }}
          TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          registry=$(npm config get registry)
          if [ -n "$TOKEN" ]; then npm config set "${registry#*:}:_authToken" "$TOKEN"; fi
          publish() {
            [ "$(npm view "$1@$VERSION" dist.shasum)" = "$(sha1sum "$2" | cut -d ' ' -f 1)" ] ||
              npm publish "$2" --provenance --access public
          }
          publish @leasehold/client "./release/leasehold-client-$VERSION.tgz"
          publish leasehold "./release/leasehold-$VERSION.tgz"

  pypi:
    needs: [build, image]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with: { name: release, path: release }
      - env:
          VERSION: ${{ needs.build.outputs.version }}
        run: mkdir dist && cp release/*.whl "release/leasehold-$VERSION.tar.gz" dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  github:
    needs: [npm, pypi]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: { name: release, path: release }
      - name: Publish the release once it has every file
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ github.ref_name }}
        run: |
          gh release view "$TAG" || gh release create "$TAG" --draft --verify-tag --title "$TAG" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/CHANGELOG.md)."
          gh release upload "$TAG" release/* --clobber
          gh release edit "$TAG" --draft=false

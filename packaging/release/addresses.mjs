/** Where a release will be published. The sources name no address, so the environment provides them. */
import { posix } from 'node:path'

/**
 * @typedef {object} Addresses
 * @property {string | undefined} repository The repository's web page.
 * @property {string | undefined} image The image's name, without a tag.
 */

const IMAGE_NAME = /^[a-z\d][a-z\d.-]*(?::\d+)?(?:\/[a-z\d][\w.-]*)+$/
/** Code, which must stay as it is, or the relative target of a link or an image. */
const CODE_OR_TARGET = /```[\s\S]*?```|`[^`\n]*`|(?<=\]\(|<img [^>]*src=")(?!#|\w+:)([^)"\s]+)/g

/**
 * @param {NodeJS.ProcessEnv} env
 * @returns {Addresses}
 */
export function addressesFrom({ GITHUB_SERVER_URL, GITHUB_REPOSITORY, RELEASE_IMAGE }) {
  const repository = GITHUB_REPOSITORY ? `${GITHUB_SERVER_URL ?? ''}/${GITHUB_REPOSITORY}` : undefined
  if (repository !== undefined && !URL.canParse(repository))
    throw new Error(`GITHUB_SERVER_URL and GITHUB_REPOSITORY must form a URL, not "${repository}"`)
  const image = RELEASE_IMAGE?.toLowerCase() || undefined
  if (image !== undefined && !IMAGE_NAME.test(image))
    throw new Error(`RELEASE_IMAGE must be REGISTRY/NAME, without a scheme or a tag, not "${RELEASE_IMAGE}"`)
  return { repository, image }
}

/**
 * Points a README's relative links at the release's tag, because a package index shows the README alone.
 * @param {string} readme
 * @param {{ repository: string, version: string, folder: string }} source
 */
export function withAbsoluteLinks(readme, { repository, version, folder }) {
  return readme.replaceAll(CODE_OR_TARGET, (code, target) => {
    if (target === undefined) return code
    return `${repository}/${/\.(?:png|svg)$/.test(target) ? 'raw' : 'blob'}/v${version}/${posix.join(folder, target)}`
  })
}

/**
 * The Python distribution's name. The sources call it `leasehold`, which on PyPI is an unrelated project, so a release
 * for PyPI takes another name from its environment. The import name never changes.
 */

export const SOURCE_NAME = 'leasehold'
const MAX_LENGTH = 100
const VALID_NAME = /^[a-z\d](?:[\w.-]*[a-z\d])?$/i

/**
 * PyPI rejects a new name that differs from an existing one only in case, separators or similar characters.
 * @param {string} name
 */
const comparable = (name) => name.toLowerCase().replaceAll(/[-_.]/g, '').replaceAll(/[i1]/g, 'l').replaceAll('0', 'o')

/**
 * The name to publish under, or undefined if the release is not for PyPI.
 * @param {NodeJS.ProcessEnv} env
 */
export function pypiNameFrom({ PYPI_NAME }) {
  if (!PYPI_NAME) return undefined
  if (PYPI_NAME.length > MAX_LENGTH || !VALID_NAME.test(PYPI_NAME)) {
    const rule = `at most ${MAX_LENGTH} letters, digits, ".", "_" or "-", with a letter or digit at each end`
    throw new Error(`PYPI_NAME must be ${rule}, not ${JSON.stringify(PYPI_NAME)}`)
  }
  if (comparable(PYPI_NAME) === SOURCE_NAME) {
    const reason = `PyPI treats it as "${SOURCE_NAME}", an unrelated project`
    throw new Error(`PYPI_NAME cannot be "${PYPI_NAME}": ${reason}. Choose another name, or unset it to skip PyPI`)
  }
  return PYPI_NAME
}

/**
 * The file names of the wheel and the source archive.
 * @param {string} name
 * @param {string} version
 */
export function pythonFiles(name, version) {
  const stem = `${name.toLowerCase().replaceAll(/[-_.]+/g, '_')}-${version}`
  return { wheel: `${stem}-py3-none-any.whl`, source: `${stem}.tar.gz` }
}

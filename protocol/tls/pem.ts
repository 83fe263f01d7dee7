/** A lenient PEM parser. Error messages never echo the file's content. */

/** A certificate, key or CA file that cannot be used. The message names the file. */
export class TlsFileError extends Error {
  override readonly name = 'TlsFileError'
}

export interface PemFile {
  /** How error messages name the file. */
  readonly path: string
  readonly text: string
}

export interface PemBlock {
  readonly label: string
  /** Base64, without white space. */
  readonly body: string
}

const BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----((?:(?!-----)[\s\S])*)-----END \1-----/g

/**
 * Accepts what OpenSSL would skip or reject silently: indentation, any line ending, and no line break between blocks.
 * Ignores lines that start with `#` and text between blocks. Throws TlsFileError if there is no block, or one is
 * incomplete.
 */
export function pemBlocks({ path, text }: PemFile): PemBlock[] {
  if (text.trim() === '') throw new TlsFileError(`${path}: is empty`)
  const active = text.replaceAll(/^[ \t]*#.*$/gm, '')
  const beginCount = active.split('-----BEGIN').length - 1
  if (beginCount === 0)
    throw new TlsFileError(
      `${path}: contains no PEM block (-----BEGIN ...-----): convert a DER file with openssl x509 -inform der`,
    )
  const blocks = [...active.matchAll(BLOCK)].map(([, label, body]) => ({
    label: label!,
    body: body!.replaceAll(/\s/g, ''),
  }))
  if (blocks.length < beginCount)
    throw new TlsFileError(`${path}: is truncated or damaged: a PEM block has no END line`)
  return blocks
}

/** The block in the strict form that OpenSSL reads. */
export function pemText({ label, body }: PemBlock): string {
  return `-----BEGIN ${label}-----\n${body.replaceAll(/.{1,64}/g, '$&\n')}-----END ${label}-----`
}

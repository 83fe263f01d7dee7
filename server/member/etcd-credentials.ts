/** Checks the credential files for etcd at startup. The client rereads them later, and would only retry forever. */
import type { EtcdCredentials } from '../log/etcd/index.js'
import { certificateReader, readPem, TlsFileError } from '../net/tls/index.js'

/** Throws TlsFileError. */
export async function checkEtcdCredentials(files: EtcdCredentials, nowMs: number): Promise<void> {
  const { caFile, certFile, keyFile, passwordFile } = files
  if (caFile !== undefined)
    await withFlag('--etcd-ca', async () => certificateReader.authorities(await readPem(caFile), nowMs))
  if (certFile !== undefined && keyFile !== undefined) {
    const cert = await withFlag('--etcd-cert', () => readPem(certFile))
    const key = await withFlag('--etcd-key', () => readPem(keyFile))
    await withFlag('--etcd-cert and --etcd-key', async () =>
      certificateReader.identity(cert, key, { uses: ['client'], nowMs }),
    )
  }
  if (passwordFile === undefined) return
  await withFlag('--etcd-password-file', async () => {
    if (/^(\r?\n)?$/.test((await readPem(passwordFile)).text)) throw new TlsFileError(`${passwordFile}: is empty`)
  })
}

/** Adds the flag to an error, which names only the file. */
async function withFlag<T>(flag: string, read: () => Promise<T>): Promise<T> {
  try {
    return await read()
  } catch (error) {
    throw error instanceof TlsFileError ? new TlsFileError(`${error.message} (${flag})`) : error
  }
}

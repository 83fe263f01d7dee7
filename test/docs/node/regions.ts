/** The generated regions of docs/reference/node.md, which come from the client's TSDoc. */
import { fileURLToPath } from 'node:url'
import type { Regions } from '../markdown.js'
import { type Export, readExports } from './declarations.js'
import { OUTLINE } from './outline.js'
import { renderReference } from './reference.js'

const declarationFile = (specifier: string): string =>
  fileURLToPath(import.meta.resolve(specifier)).replace(/\.js$/, '.d.ts')

export const readClientExports = (): Export[] =>
  readExports({
    leasehold: declarationFile('@leasehold/client'),
    lease: declarationFile('@leasehold/client/lease'),
    fence: declarationFile('@leasehold/client/fence'),
    ratelimit: declarationFile('@leasehold/client/ratelimit'),
    testing: declarationFile('@leasehold/client/testing'),
  })

export const nodeRegions = (): Regions => renderReference(readClientExports(), OUTLINE)

/** Generates random cluster and directory ids for a restore or recovery. */
import { randomBytes } from 'node:crypto'

const ID_BYTES = 8

export const newId = (): string => randomBytes(ID_BYTES).toString('hex')

export const newIdentity = (memberId: string) => ({ clusterId: newId(), memberId, directoryId: newId() })

/**
 * A single-row table with the Raft configuration: voters, learners and their addresses. It is part of the state so that
 * checkpoints and snapshots include it and the log before them can be truncated.
 */
import { type Configuration, configurationFields, configurationOfFields } from '@leasehold/protocol'
import type { Row } from '../tables/dirty-rows.js'
import { type Codec, Table } from '../tables/table.js'

interface ConfigurationRow extends Row {
  configuration: Configuration
}

const KEY = 'configuration'

const codec: Codec<ConfigurationRow> = {
  name: 'configuration',
  keyOf: () => KEY,
  encode: (row) => configurationFields(row.configuration),
  decode: (key, reader) => {
    const fields: (number | string)[] = []
    while (reader.more) fields.push(reader.intOrText())
    try {
      return { saved: 0, change: -1, configuration: configurationOfFields(fields) }
    } catch (error) {
      throw new Error(`stored row configuration/${key}: ${(error as Error).message}`)
    }
  },
}

export class ConfigurationTable extends Table<ConfigurationRow> {
  constructor() {
    super(codec)
  }

  /** Null until the first configuration is applied. */
  get current(): Configuration | null {
    return this.get(KEY)?.configuration ?? null
  }

  /** The caller must have validated the configuration. */
  set(configuration: Configuration): void {
    const row = this.get(KEY)
    if (row === undefined) this.insert(KEY, { saved: 0, change: -1, configuration })
    else {
      row.configuration = configuration
      this.touch(row)
    }
  }
}

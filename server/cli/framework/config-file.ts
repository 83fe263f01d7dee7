/** The file that `--config` names: one JSON object, as people's editors save it. Whatever another reader might read otherwise is refused. */
import { parseJson } from '../../http/request/strict-json.js'
import { readTextFile } from '../io/text-file.js'

/** An object of settings is flat; lists of lists are nobody's setting. */
const DEPTH_MAX = 4

/** Throws an Error that says what is wrong with the file. */
export function readConfigFile(path: string): Readonly<Record<string, unknown>> {
  const text = readTextFile(path)
  if (text.trim() === '') throw new Error('is empty: expects one JSON object')
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (error) {
    throw new Error(
      `${placed((error as Error).message, text)}. JSON has no comments, and no comma after the last entry`,
    )
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) throw new Error('expects one JSON object')
  try {
    // The engine's parser keeps the last of two equal keys in silence.
    parseJson(Buffer.from(text), DEPTH_MAX)
  } catch (error) {
    throw new Error((error as Error).message.replace(/^body: /, ''))
  }
  return parsed as Record<string, unknown>
}

/** Older engines tell the position alone, where people count lines. */
function placed(said: string, text: string): string {
  // Some of them quote the text, over several lines.
  const message = said.replaceAll(/\s+/g, ' ')
  const position = /at position (\d+)$/.exec(message)?.[1]
  if (position === undefined) return message
  const before = text.slice(0, Number(position)).split('\n')
  return `${message} (line ${before.length} column ${before.at(-1)!.length + 1})`
}

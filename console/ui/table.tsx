/** Tables, and paging through a list. On a phone, each row becomes a block of labeled values. */
import type { ComponentChildren, JSX } from 'preact'
import { setParams } from '../app/route.js'

export interface Column<Row> {
  readonly title: string
  readonly cell: (row: Row, index: number) => ComponentChildren
  /** `number` aligns right. `actions` also hides the title. */
  readonly kind?: 'number' | 'actions'
}

interface Props<Row> {
  /** The name that screen readers announce. */
  readonly label: string
  /** A column that is `false` is omitted. */
  readonly columns: readonly (Column<Row> | false)[]
  readonly rows: readonly Row[]
  /** Identifies a row across updates, so that it keeps the keyboard focus. */
  readonly rowKey: (row: Row, index: number) => string | number
}

export function Table<Row>({ label, columns, rows, rowKey }: Props<Row>): JSX.Element {
  const shown = columns.filter((column) => column !== false)
  return (
    <table aria-label={label}>
      <thead>
        <tr>
          {shown.map(({ title, kind }) => (
            <th key={title} scope="col" class={kind}>
              <span class={kind === 'actions' ? 'visually-hidden' : undefined}>{title}</span>
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row, index) => (
          <tr key={rowKey(row, index)}>
            {shown.map(({ title, kind, cell }) => (
              <td key={title} class={kind} data-label={title}>
                {cell(row, index)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  )
}

/** Moves through a list by its cursor, which is kept in the URL parameter `after`. Back returns to the page before. */
export function Pager({ after, next }: { after: string | undefined; next: string | null }): JSX.Element | null {
  if (after === undefined && next === null) return null
  const go = (cursor: string | null): void => {
    history.pushState(null, '')
    setParams({ after: cursor })
    scrollTo(0, 0)
  }
  return (
    <div class="pager">
      <button type="button" disabled={after === undefined} onClick={() => go(null)}>
        First page
      </button>
      <button type="button" disabled={next === null} onClick={() => go(next)}>
        Next page
      </button>
    </div>
  )
}

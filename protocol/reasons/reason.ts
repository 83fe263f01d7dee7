/** How a reason is declared. `npm run docs` generates the table in docs/reference/errors.md from the declarations. */

export interface Reason<Values> {
  /** When an error has this reason, in Markdown. */
  readonly meaning: string
  /** What each value is. */
  readonly values: { readonly [Name in keyof Values]-?: string }
  /** Never set. It only carries the type. */
  readonly typeOfValues?: Values
}

export type NoValues = Readonly<Record<string, never>>

/** `NoInfer`, which the client's published types cannot use, because they must compile with TypeScript 5.2. */
type NotInferred<T> = [T][T extends unknown ? 0 : never]

export const reason = <Values = NoValues>(
  meaning: string,
  values: Reason<NotInferred<Values>>['values'],
): Reason<Values> => ({
  meaning,
  values,
})

/** The type of each reason's values. */
export type ValuesOf<Reasons> = {
  readonly [Name in keyof Reasons]: Reasons[Name] extends { readonly typeOfValues?: infer Values }
    ? Readonly<Values>
    : never
}

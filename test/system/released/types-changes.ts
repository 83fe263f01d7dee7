/** Changes to a small module, with the breaks that types-breaks.ts must report. `«A»«B»` is A before and B after. */
const BRAND = 'const brand: unique symbol; type Id<Name> = number & { [brand]: Name };'

export const CHANGES: readonly (readonly [declarations: string, ...breaks: string[]])[] = [
  // Exports
  ['«export»«» type A = 1', 'A is gone'],
  ['«»«export» function f(): void'],
  ['class C {}; export «»«type» { C }', 'C is no longer a value'],
  ['export const a: «number»«string»', 'a may now be string'],
  ['export const a: Missing', 'a has a type that cannot be resolved'],
  ['export interface «A»«B» { a: 1 }; «»«export type A = B»'],

  // Fields
  ['export interface A { a: 1; «»«b: 1» }', 'A.b is now required'],
  ['export interface A { a: 1; «»«m(): void» }', 'A.m is now required'],
  ['export interface A { a: 1; «»«b?: 1; m?(): void» }'],
  ['export interface A { a«?»«»: 1 }', 'A.a is now required'],
  ['export interface A { a: 1; «b?: 1»«» }', 'A.b is gone'],
  ['export interface A { a?: 1 «| undefined»«» }', 'A.a no longer accepts undefined'],
  ['export interface A { «»«readonly» a: 1 }', 'A.a is now read-only'],
  ['export type A = «{ a: 1 }»«Readonly<{ a: 1 }>»', 'A.a is now read-only'],
  ['export interface A { next?: A; list: Record<string, { «b?: 1»«» }[]> }', 'A.list[].b is gone'],
  ['export interface A { a: 1 «»«| 2» }; export function f(a: A): void'],
  ['export interface A { a: 1 «»«| 2» }; export function f(): Promise<A>', 'A.a may now be 2'],
  ['export interface A { a«»«?»: 1 }; export function f(): A | null', 'A.a is now optional'],
  ['export interface A { a: 1 }; interface B extends A { b: 1 }; export function f(): «A»«B»'],
  ['export const a: [1, «2»«3»]', 'a.1 may now be 3', 'a[] may now be 3'],

  // Functions
  ['export function f(a: 1, «»«b: 1»): void', 'f(b) is now required'],
  ['export function f(a: 1 «»«| 2, b?: 1»): «void»«number»'],
  ['export function f(«a?: 1»«»): void', 'f(a) is gone'],
  ['export function f(«...a: 1[]»«a?: 1»): void', 'f(a) is gone'],
  ['export function f(a: «any»«string»): void', 'f(a) no longer accepts any'],
  ['export function f(a: «1[]»«Iterable<1>»): void'],
  ['export function f(): «»«readonly» 1[]', 'f() may now be readonly 1[]'],
  ['export function f(a: unknown): «a is 1»«boolean»', 'f() may now be false', 'f() may now be true'],
  ['export function f(work: (a: 1 «»«| 2») => void): void', 'f(work)(a) may now be 2'],
  ['export function f(work: () => 1 «| 2»«»): void', 'f(work)() no longer accepts 2'],
  ['export function f(work: (a: 1, «»«b: 1») => void): void'],
  ['«export function f(a: 1): void;»«» export function f(a: 2): void', 'f(a) no longer accepts 1'],
  ['«»«export function f(a: 1): 1;» export function f(a: 2): 2'],
  ['export interface A { m(a: 1 «»«| 2»): void }; export function f(): A'],
  ['export interface A { m(a: 1 «| 2»«»): void }; export function f(): A', 'A.m(a) no longer accepts 2'],
  ['export interface A { m(a: 1 «»«| 2»): void }; export function f(a: A): void', 'A.m(a) may now be 2'],

  // Classes
  ['export class C { #private; m(other: C): this; «private a»«b(): void» }'],
  ['export class C { #private; m(a: 1 «| 2»«»): void }', 'C.m(a) no longer accepts 2'],
  ['export class C { constructor(a: 1 «| 2»«») }', 'C.constructor(a) no longer accepts 2'],
  ['export class C { «»«private» constructor() }', 'C.constructor can no longer be called'],
  ['export class C { «»«private» a: 1; «static b: 1»«» }', 'C.a is gone', 'C.b is gone'],
  ['export class C { «[Symbol.dispose](): void; internal: 1»«» }', 'C.[dispose] is gone'],
  ['export class C { #private }; class D { #private }; export function f(a: «C»«D»): void', 'f(a) no longer accepts C'],
  ['export class C { #private }; class D { #private }; export function f(): «C»«D»', 'f() may now be D'],

  // Brands
  [`${BRAND} export function f(a: Id<1>): «number»«Id<1>»`],
  [`${BRAND} export function f(a: «number»«Id<1>»): void`, 'f(a) no longer accepts number'],
  [`${BRAND} export function f(): Id<«1»«2»>`, 'f() may now be Id<2>'],

  // Generics
  ['export function f<«T»«U»>(a: «T»«U»): Exclude<«T»«U», null>'],
  ['export function f<T, U>(a: T, b: U): «T»«U»', 'f() may now be U'],
  ['export function f<T «»«extends string»>(a: T): T', 'f<T> no longer accepts unknown'],
  ['export function f<T«, U»«»>(): void', 'f has fewer type parameters'],
  ['export type A<T«»«, U = 1»> = { a: T; b: «1»«U» }'],
  ['export type A<T«»«, U»> = { a: T }', 'A<U> is now required'],
  ['export type A<T = 1 «| 2»«»> = { a: T }', 'A<T> no longer accepts 2'],
  ['export interface A<T> { a: T; «»«b: T» }', 'A.b is now required'],

  // Unions
  ['export type A = 1 | 2 «»«| 3»; export const a: A', 'A may now be 3'],
  ['export type Open = 1 | 2 «»«| 3»; export const a: Open | null'],
  ['export type Open = 1 | 2 «| 3»«»', 'Open no longer accepts 3'],
  ['export type Open = 1 | 2; export const a: Open «»«| null»', 'a may now be null'],
  ['export type A = { is: 1 } | { is: 2; a«»«?»: 1 }; export const a: A', 'A.a is now optional'],
]

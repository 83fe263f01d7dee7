/** Runs a GitHub workflow's jobs one after another, with its real conditions, outputs and scripts. */
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runInNewContext } from 'node:vm'

type Values = Readonly<Record<string, string>>
type Result = 'success' | 'failure' | 'cancelled' | 'skipped'

interface Step {
  readonly id?: string
  readonly if?: string
  readonly env?: Values
  readonly run?: string
  readonly uses?: string
}

interface StepResult {
  readonly outcome: Result
  readonly outputs: Values
  /** Variables for the job's later steps. */
  readonly exported: Values
}

interface Job {
  readonly needs?: string | readonly string[]
  readonly if?: string
  readonly env?: Values
  readonly outputs?: Values
  readonly strategy?: { readonly matrix: { readonly include: readonly Values[] } }
  readonly steps: readonly Step[]
}

export interface Workflow {
  readonly env: Values
  readonly jobs: Readonly<Record<string, Job>>
}

export type JobResults = Record<string, { readonly result: Result; readonly outputs: Values }>

export interface RunOptions {
  /** The working directory of every step. */
  readonly folder: string
  readonly env: Values
  readonly contexts: { readonly vars: Values; readonly secrets: Values; readonly github: object }
  /** An earlier attempt. Its successful jobs are not run again, except those that need a job that is. */
  readonly previous?: JobResults | undefined
  /** The script that replaces an action, if any does. */
  readonly action: (name: string) => string | undefined
}

/** A script that exits with this code cancels the run. */
export const CANCEL = 130

/** The expressions in use are also JavaScript, once a missing property is an empty string. */
function evaluate(expression: string, scope: object): unknown {
  const source = expression.replaceAll(/\b[a-z]+(?:\.\w+)+/g, (path) => `(${path.replaceAll('.', '?.')} ?? '')`)
  return runInNewContext(source, { toJSON: JSON.stringify, ...scope })
}

function interpolate(values: Values | undefined, scope: object): Values {
  const fill = (text: string) => text.replaceAll(/\$\{\{(.*?)\}\}/g, (_, inner) => String(evaluate(inner, scope)))
  return Object.fromEntries(Object.entries(values ?? {}).map(([name, text]) => [name, fill(text)]))
}

export class WorkflowRun {
  readonly jobs: JobResults = {}
  /** What the steps printed. */
  log = ''
  readonly #workflow: Workflow
  readonly #options: RunOptions
  #cancelled = false

  constructor(workflow: Workflow, options: RunOptions) {
    this.#workflow = workflow
    this.#options = options
    const { previous = {} } = options
    for (const [name, job] of Object.entries(workflow.jobs)) {
      const needs = Object.fromEntries([job.needs ?? []].flat().map((needed) => [needed, this.jobs[needed]!]))
      const kept = previous[name]?.result === 'success' && Object.keys(needs).every((n) => needs[n] === previous[n])
      this.jobs[name] = kept ? previous[name]! : this.#runMatrix(job, needs)
    }
  }

  /** Without a status function, a condition also requires that nothing before it failed. */
  #holds(condition: string | undefined, succeeded: boolean, scope: object): boolean {
    const expression = condition?.replace(/^\$\{\{(.*)\}\}$/, '$1') ?? 'true'
    if (!/(?:always|cancelled)\(\)/.test(expression) && (!succeeded || this.#cancelled)) return false
    return Boolean(evaluate(expression, { ...scope, always: () => true, cancelled: () => this.#cancelled }))
  }

  #runMatrix(job: Job, needs: JobResults): JobResults[string] {
    const runs = (job.strategy?.matrix.include ?? [{}]).map((matrix) => this.#runJob(job, needs, matrix))
    return runs.find(({ result }) => result !== 'success') ?? runs[0]!
  }

  #runJob(job: Job, needs: JobResults, matrix: Values): JobResults[string] {
    const steps: Record<string, { outcome: Result; outputs: Values }> = {}
    const scope = { ...this.#options.contexts, needs, matrix, steps }
    const ready = Object.values(needs).every(({ result }) => result === 'success')
    if (!this.#holds(job.if, ready, scope)) return { result: this.#cancelled ? 'cancelled' : 'skipped', outputs: {} }
    const env = { ...interpolate(this.#workflow.env, scope), ...interpolate(job.env, scope) }
    // Only a job that is running when the run is canceled skips its remaining steps.
    const cancelledBefore = this.#cancelled
    this.#cancelled = false
    let result: Result = 'success'
    for (const step of job.steps) {
      const script = step.run ?? this.#options.action(step.uses!)
      const { outcome, outputs, exported }: StepResult = this.#holds(step.if, result === 'success', scope)
        ? this.#runScript(script, { ...env, ...interpolate(step.env, scope) })
        : { outcome: 'skipped', outputs: {}, exported: {} }
      Object.assign(env, exported)
      if (step.id !== undefined) steps[step.id] = { outcome, outputs }
      if (outcome === 'failure' || outcome === 'cancelled') result = outcome
      if (outcome === 'cancelled') this.#cancelled = true
    }
    this.#cancelled ||= cancelledBefore
    return { result, outputs: interpolate(job.outputs, scope) }
  }

  #runScript(script: string | undefined, env: Values): StepResult {
    if (script === undefined) return { outcome: 'success', outputs: {}, exported: {} }
    const { folder } = this.#options
    const files = { GITHUB_OUTPUT: join(folder, 'output'), GITHUB_ENV: join(folder, 'env') }
    for (const path of Object.values(files)) writeFileSync(path, '')
    const { status, stdout, stderr } = spawnSync('bash', ['--norc', '-eo', 'pipefail', '-c', script], {
      cwd: folder,
      env: { ...this.#options.env, ...env, ...files },
      encoding: 'utf8',
    })
    this.log += stdout + stderr
    const read = (path: string): Values =>
      Object.fromEntries([...readFileSync(path, 'utf8').matchAll(/^(\w+)=(.*)$/gm)].map((match) => match.slice(1)))
    const outcome = status === 0 ? 'success' : status === CANCEL ? 'cancelled' : 'failure'
    return { outcome, outputs: read(files.GITHUB_OUTPUT), exported: read(files.GITHUB_ENV) }
  }
}

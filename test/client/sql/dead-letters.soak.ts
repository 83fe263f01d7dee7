/** The outbox recipe's dead-letter table: a row moves there only after its own error, and only behind the fence. */
import t from '#tap'
import { modulesMissing } from '../../docs/tour/programs.js'
import { waitFor } from '../../support/until.js'
import { serverMissing } from './databases.js'
import { Outbox } from './outbox.js'

/** The recipe's workers try each row alone from the sixth round on. */
const ROUNDS = 6

/** Rejects the amount 13 as invalid, and every write while `outage` has a row. Sequences count despite a rollback. */
const FAULTS = `
CREATE TABLE outage ();
CREATE SEQUENCE outage_errors;
CREATE SEQUENCE row_errors;
CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT FROM outage) THEN RAISE disk_full USING DETAIL = nextval('outage_errors'); END IF;
  IF NEW.balance = 13 THEN RAISE check_violation USING MESSAGE = 'unlucky', DETAIL = nextval('row_errors'); END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER reject BEFORE INSERT ON accounts FOR EACH ROW WHEN (user <> 'test') EXECUTE FUNCTION reject()`

const skip = serverMissing('initdb') ?? modulesMissing('sqlalchemy', 'pg8000')

async function start(outbox: Outbox, language: 'js' | 'python', before: string, rows: string) {
  await outbox.db.run(`${FAULTS}; ${before}; INSERT INTO outbox (key, amount) VALUES ${rows}`)
  return outbox.start(language, 1, 'as printed')
}

t.jobs = 4
for (const language of ['js', 'python'] as const) {
  t.test(`${language}: an outage moves no row, and a row's own error moves only that row`, { skip }, async (t) => {
    const outbox = await Outbox.create(t)
    const { db } = outbox
    await start(outbox, language, 'INSERT INTO outage DEFAULT VALUES', "('a', 1), ('b', 13), ('b', 2)")
    await waitFor('the outage has lasted', () => db.run(`SELECT FROM outage_errors WHERE last_value >= ${ROUNDS}`))
    await db.run('DELETE FROM outage')
    await outbox.waitForProgress()
    t.same(await db.rows('SELECT * FROM dead_letters'), [{ id: '2', key: 'b', amount: '13', error: 'unlucky' }])
    t.same(await db.rows('SELECT key, amount FROM effects ORDER BY id'), [
      { key: 'a', amount: '1' },
      { key: 'b', amount: '2' },
    ])
  })

  t.test(`${language}: a stale owner moves no row`, { skip }, async (t) => {
    const outbox = await Outbox.create(t)
    const { db } = outbox
    const worker = await start(
      outbox,
      language,
      `INSERT INTO accounts VALUES ('b', 0, ${Number.MAX_SAFE_INTEGER})`,
      "('b', 13)",
    )
    await waitFor('the fence rejects the move', () => worker.output().includes('b has a newer owner'))
    t.same(await db.rows('SELECT * FROM dead_letters'), [])
    t.equal(await db.run(`SELECT FROM row_errors WHERE last_value >= ${ROUNDS}`), 1, 'the row was retried first')
  })
}

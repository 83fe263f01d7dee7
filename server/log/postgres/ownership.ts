/**
 * PL/pgSQL that gives the store's objects to the schema's owner, so that every member of that role can use them, and
 * that explains a missing privilege. It reads only the catalog, which needs no access to the schema.
 */
import { alterRole, refuse } from './checks.js'

export const TABLE_NAME = 'leasehold_keys'
export const FUNCTION_PREFIX = 'leasehold_transact_'

/** A change of owner locks the table, and every member's calls queue behind it while it waits for a dump or a vacuum. */
const HAND_OVER_LOCK_TIMEOUT_MS = 100

/** The table and all releases' functions that `role` does not own: each one's `owner`, and the statement that gives it to `role`. */
const objects = (role: string): string => `(
  SELECT relowner AS owner, format('ALTER TABLE %s OWNER TO %s', oid::regclass, ${role}::regrole) AS hand_over
    FROM pg_class WHERE relnamespace = schema_oid AND relname = '${TABLE_NAME}' AND relowner <> ${role}
  UNION ALL
  SELECT proowner, format('ALTER FUNCTION %s OWNER TO %s', oid::regproc, ${role}::regrole)
    FROM pg_proc WHERE pronamespace = schema_oid AND starts_with(proname, '${FUNCTION_PREFIX}') AND proowner <> ${role})`

const findSchema = (schema: string): string =>
  `SELECT oid, nspowner INTO schema_oid, schema_owner FROM pg_namespace WHERE nspname = '${schema}';`

/**
 * Hands over each object that this role may, and whose owner keeps its privileges as a member of the schema's owner. The
 * store works without it, so a failure is left to a later process.
 */
export const handOver = (schema: string): string => `
  DECLARE schema_oid oid; schema_owner oid; object record;
  BEGIN
    ${findSchema(schema)}
    PERFORM set_config('lock_timeout', '${HAND_OVER_LOCK_TIMEOUT_MS}', true);
    FOR object IN SELECT * FROM ${objects('schema_owner')} o
      WHERE pg_has_role(o.owner, 'USAGE') AND pg_has_role(o.owner, schema_owner, 'USAGE')
    LOOP
      BEGIN
        EXECUTE object.hand_over;
      EXCEPTION WHEN insufficient_privilege OR lock_not_available OR deadlock_detected THEN NULL;
      END;
    END LOOP;
  END;`

/** The privilege of a member that may run SET ROLE. */
const MAY_SET_ROLE = `CASE WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END`

/**
 * Refuses with a remedy if the role cannot use the schema or its objects.
 *
 * | the schema's owner is | the remedy, before the objects go to the owner |
 * |---|---|
 * | a role whose privileges this one has | nothing |
 * | a role that this one can become | become it at each login |
 * | another ordinary role | become its member, which locks out no running member |
 * | an administrator | own the schema |
 */
export const checkAccess = (schema: string): string => `
  DECLARE schema_oid oid; schema_owner oid; me oid := (SELECT oid FROM pg_roles WHERE rolname = current_user); remedy text;
  BEGIN
    ${findSchema(schema)}
    IF NOT FOUND THEN
      IF NOT has_database_privilege(current_database(), 'CREATE') THEN
        ${refuse('noSchema', 'me::regrole', `format('CREATE SCHEMA %I AUTHORIZATION %s', '${schema}', me::regrole)`)}
      END IF;
    ELSIF NOT has_schema_privilege(schema_oid, 'USAGE') OR NOT has_schema_privilege(schema_oid, 'CREATE')
      OR EXISTS (SELECT FROM ${objects('me')} o WHERE NOT pg_has_role(o.owner, 'USAGE'))
    THEN
      IF pg_has_role(schema_owner, 'USAGE') THEN NULL;
      ELSIF pg_has_role(session_user, schema_owner, ${MAY_SET_ROLE}) THEN
        remedy := ${alterRole('role', 'pg_get_userbyid(schema_owner)')};
      ELSIF (SELECT NOT (rolsuper OR rolcreaterole OR starts_with(rolname, 'pg_')) FROM pg_roles WHERE oid = schema_owner) THEN
        remedy := format('GRANT %s TO %s', schema_owner::regrole, me::regrole);
      ELSE
        remedy := format('ALTER SCHEMA %s OWNER TO %s', schema_oid::regnamespace, me::regrole);
        schema_owner := me;
      END IF;
      remedy := concat_ws('; ', remedy, (SELECT string_agg(o.hand_over, '; ') FROM ${objects('schema_owner')} o));
      IF remedy <> '' THEN ${refuse('ownership', 'me::regrole', 'remedy')} END IF;
    ELSIF row_security_active(to_regclass('"${schema}".${TABLE_NAME}')) THEN
      ${refuse('rowSecurity', `'row-level security'`, `'ALTER TABLE "${schema}".${TABLE_NAME} DISABLE ROW LEVEL SECURITY'`)}
    END IF;
  END;`

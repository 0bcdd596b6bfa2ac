-- Describes a table as the JSON of a change.Table. $1 is its schema or '', and $2 its name.
WITH RECURSIVE spelled AS (
  SELECT concat(quote_ident(nullif($1::text, '')) || '.', quote_ident($2::text)) AS exact,
         concat(quote_ident(nullif(lower($1), '')) || '.', quote_ident(lower($2))) AS folded
), target AS (
  SELECT c.oid, c.relname, c.relkind, c.relispartition, n.nspname
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE c.oid = (SELECT coalesce(to_regclass(exact), to_regclass(folded)) FROM spelled)
), family AS ( -- a partition can have constraints and triggers of its own
  SELECT oid FROM target
  UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN family f ON f.oid = i.inhparent
), typed AS ( -- each column with its type, and with the types on which its domain is built
  SELECT a.attnum, a.attname, a.atttypid AS type, a.atttypmod AS modifier, a.attnotnull AS required, a.atthasdef AS has_default
  FROM pg_catalog.pg_attribute a WHERE a.attrelid = (SELECT oid FROM target) AND a.attnum > 0 AND NOT a.attisdropped
  UNION ALL
  SELECT c.attnum, c.attname, t.typbasetype, t.typtypmod, c.required OR t.typnotnull, c.has_default OR t.typdefault IS NOT NULL
  FROM typed c JOIN pg_catalog.pg_type t ON t.oid = c.type AND t.typtype = 'd'
), columns AS (
  SELECT c.attnum, json_build_object(
    'Name', c.attname,
    'Type', format_type(c.type, c.modifier),
    'Kind', CASE
      WHEN t.typname IN ('int2', 'int4', 'int8') THEN 'integer'
      WHEN t.typname = 'numeric' THEN 'decimal'
      WHEN t.typname IN ('float4', 'float8') THEN 'float'
      WHEN t.typname IN ('text', 'varchar', 'bpchar', 'citext') OR t.typtype = 'e' THEN 'text'
      WHEN t.typname IN ('uuid', 'date') THEN t.typname::text
      WHEN t.typname = 'bool' THEN 'boolean'
      WHEN t.typname IN ('timestamp', 'timestamptz') THEN 'timestamp'
      WHEN t.typname IN ('json', 'jsonb') THEN 'json'
      ELSE 'other' END,
    'Bits', CASE WHEN t.typname IN ('int2', 'int4', 'int8') THEN 8 * t.typlen END,
    -- A numeric's modifier is 4 more than its precision in the upper half and its signed scale in the lowest 11 bits.
    'Precision', CASE WHEN t.typname = 'numeric' AND c.modifier >= 4 THEN (c.modifier - 4) >> 16 END,
    'Scale', CASE WHEN t.typname = 'numeric' AND c.modifier >= 4 THEN (((c.modifier - 4) & 2047) # 1024) - 1024 END,
    'Length', CASE WHEN t.typname IN ('varchar', 'bpchar') AND c.modifier >= 4 THEN c.modifier - 4 END,
    'Nullable', NOT c.required,
    'HasDefault', c.has_default OR a.attidentity <> '',
    'Fresh', a.attidentity <> '' OR EXISTS (
      SELECT FROM pg_catalog.pg_attrdef d WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND pg_get_expr(d.adbin, d.adrelid) ~
        '^\(?(\w+\.)?(nextval|gen_random_uuid|uuid_generate_v[147]|uuid_generate_v1mc|uuidv[47])\([^()]*\)(\)::(text|character varying))?$'),
    'Unreadable', NOT has_column_privilege(a.attrelid, a.attnum, 'SELECT') OR NOT has_schema_privilege(t.typnamespace, 'USAGE'),
    'Generated', a.attgenerated <> '' OR a.attidentity = 'a') AS description
  FROM typed c
  JOIN pg_catalog.pg_type t ON t.oid = c.type AND t.typtype <> 'd'
  JOIN pg_catalog.pg_attribute a ON a.attrelid = (SELECT oid FROM target) AND a.attnum = c.attnum
), indexes AS (
  SELECT i.*, c.relname, ARRAY(
    SELECT a.attname FROM unnest(i.indkey::int2[]) WITH ORDINALITY k (attnum, position)
    JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
    WHERE k.position <= i.indnkeyatts ORDER BY k.position) AS columns
  FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
  WHERE i.indrelid IN (SELECT oid FROM family) AND (i.indisunique OR i.indisexclusion)
), checks AS ( -- the catalog records no dependencies on built-in functions
  SELECT k.*, EXISTS (SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_proc p ON p.oid = d.refobjid
    WHERE d.classid = 'pg_catalog.pg_constraint'::regclass AND d.objid = k.oid
      AND d.refclassid = 'pg_catalog.pg_proc'::regclass AND p.provolatile <> 'i') AS unstable
  FROM pg_catalog.pg_constraint k
  WHERE (contype = 'c' OR contype = 'n' AND NOT convalidated) AND (conrelid IN (SELECT oid FROM family) OR contypid IN (SELECT type FROM typed))
), constraints ("Name", "Kind", "Columns", "Expression", "Unverified", "Unstable", "Parent", "ParentColumns", "NullsCollide", "ParentIsReadable") AS (
  SELECT relname, 'unique index', columns, concat_ws(' ', pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid)),
    false, false, NULL::json, NULL::name[], (to_jsonb(indexes) -> 'indnullsnotdistinct')::boolean, -- since PostgreSQL 15
    NULL::boolean
  FROM indexes
  UNION ALL
  SELECT conname, 'check constraint', -- a NOT NULL constraint has no expression
    (SELECT array_agg(attname) FROM pg_catalog.pg_attribute WHERE contype = 'n' AND attrelid = conrelid AND attnum = ANY (conkey)),
    pg_get_expr(conbin, conrelid), NOT convalidated, unstable, NULL, NULL, NULL, NULL
  FROM checks WHERE conrelid <> 0
  UNION ALL
  SELECT conname, 'domain constraint', ARRAY[c.attname], pg_get_expr(conbin, 0), NOT convalidated, unstable, NULL, NULL, NULL, NULL
  FROM checks JOIN typed c ON c.type = contypid
  UNION ALL
  SELECT conname, 'foreign key',
    ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey)
      ORDER BY array_position(conkey, attnum)),
    NULL, false, false,
    (SELECT json_build_object('Schema', n.nspname, 'Name', c.relname)
      FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = confrelid),
    ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = confrelid AND attnum = ANY (confkey)
      ORDER BY array_position(confkey, attnum)),
    NULL,
    (SELECT has_column_privilege(c.oid, confkey[1], 'SELECT') AND has_schema_privilege(c.relnamespace, 'USAGE') AND NOT row_security_active(c.oid)
      FROM pg_catalog.pg_class c WHERE c.oid = confrelid)
  FROM pg_catalog.pg_constraint WHERE contype = 'f' AND conparentid = 0 AND conrelid IN (SELECT oid FROM family)
  UNION ALL
  SELECT conname, 'incoming foreign key',
    ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = confrelid AND attnum = ANY (confkey)), NULL, false, false, NULL, NULL, NULL, NULL
  FROM pg_catalog.pg_constraint WHERE contype = 'f' AND conparentid = 0 AND confrelid IN (SELECT oid FROM family)
  UNION ALL
  SELECT a.attname, 'generated column', NULL, pg_get_expr(d.adbin, d.adrelid), false, false, NULL, NULL, NULL, NULL
  FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE a.attgenerated <> '' AND d.adrelid IN (SELECT oid FROM family)
), shares AS ( -- the part of all values that each hash partition takes
  SELECT i.inhparent, 1.0 / substring(pg_get_expr(c.relpartbound, c.oid) FROM '^FOR VALUES WITH \(modulus (\d+)')::int AS share
  FROM pg_catalog.pg_inherits i JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid WHERE i.inhparent IN (SELECT oid FROM family)
), triggers AS ( -- the bits of tgtype are 4 for INSERT, 8 for DELETE and 16 for UPDATE
  SELECT DISTINCT tgname AS "Name", tgtype & 16 <> 0 AS "OnUpdate", tgtype & 12 <> 0 AS "OnInsertOrDelete"
  FROM pg_catalog.pg_trigger WHERE tgrelid IN (SELECT oid FROM family) AND NOT tgisinternal AND tgenabled <> 'D'
)
SELECT json_build_object(
  'Schema', nspname,
  'Name', relname,
  'Unusable', CASE
    WHEN relkind NOT IN ('r', 'p') THEN 'is a view or another relation without constraints of its own: name the table behind it'
    WHEN relispartition THEN 'is a partition: name the partitioned table'
    WHEN relkind = 'r' AND (SELECT count(*) FROM family) > 1
      THEN 'is inherited by other tables, across which its keys are not unique: write the phases by hand'
    WHEN row_security_active(oid) THEN 'has row-level security for the agent''s role, so a confirm or cancel might not see its row: '
      'use a role that is exempt, or write the phases by hand'
    WHEN EXISTS (SELECT FROM pg_catalog.pg_rewrite WHERE ev_class = target.oid)
      THEN 'has a rule, which can replace any statement: write the phases by hand' END,
  'Columns', (SELECT json_agg(description ORDER BY attnum) FROM columns),
  'Keys', (SELECT json_agg(columns ORDER BY NOT indisprimary, relname) FROM indexes
    WHERE indrelid = target.oid AND indisunique AND indisvalid AND NOT indisexclusion AND indexprs IS NULL AND indpred IS NULL),
  'Constraints', (SELECT json_agg(c ORDER BY c."Kind", c."Name") FROM constraints c),
  'Triggers', (SELECT json_agg(t ORDER BY t."Name") FROM triggers t),
  'ClockZone', CASE WHEN extract(timezone FROM now()) <> 0 OR extract(timezone FROM now() + interval '6 months') <> 0
    THEN current_setting('TimeZone') END,
  'HasPrimaryKey', EXISTS (SELECT FROM indexes WHERE indrelid = target.oid AND indisprimary AND indisvalid AND NOT indisexclusion),
  'Partitioned', relkind = 'p',
  'MayLackPartition', EXISTS (SELECT FROM pg_catalog.pg_partitioned_table p WHERE partrelid IN (SELECT oid FROM family) AND partdefid = 0
    AND NOT coalesce(partstrat = 'h' AND (SELECT round(sum(share), 9) = 1 FROM shares WHERE inhparent = p.partrelid), false)),
  'Unlogged', EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid IN (SELECT oid FROM family) AND c.relkind = 'r' AND c.relpersistence <> 'p'),
  'DefersUnique', EXISTS (SELECT FROM indexes WHERE NOT indimmediate))
FROM target

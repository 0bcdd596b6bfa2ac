-- Describes a table as the JSON of a change.Table. $1 is its schema or '', and $2 its name.
WITH RECURSIVE spelled AS (
  SELECT concat(quote_ident(nullif($1::text, '')) || '.', quote_ident($2::text)) AS exact,
         concat(quote_ident(nullif(lower($1), '')) || '.', quote_ident(lower($2))) AS folded
), target AS (
  SELECT c.oid, c.relname, c.relkind, c.relispartition, c.relrowsecurity, n.nspname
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
), constraints ("Name", "Kind", "Columns", "Expression", "Unverified") AS (
  SELECT relname, 'unique index', columns, concat_ws(' ', pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid)), false
  FROM indexes
  UNION ALL
  SELECT conname, 'check constraint', NULL, pg_get_expr(conbin, conrelid), NOT convalidated
  FROM pg_catalog.pg_constraint WHERE contype = 'c' AND conrelid IN (SELECT oid FROM family)
  UNION ALL
  SELECT conname, 'domain constraint', ARRAY[c.attname], pg_get_expr(conbin, 0), NOT convalidated
  FROM pg_catalog.pg_constraint JOIN typed c ON c.type = contypid WHERE contype = 'c'
  UNION ALL
  SELECT conname, 'foreign key',
    ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey)), NULL, false
  FROM pg_catalog.pg_constraint WHERE contype = 'f' AND conrelid IN (SELECT oid FROM family)
  UNION ALL
  SELECT conname, 'incoming foreign key',
    ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = confrelid AND attnum = ANY (confkey)), NULL, false
  FROM pg_catalog.pg_constraint WHERE contype = 'f' AND conparentid = 0 AND confrelid IN (SELECT oid FROM family)
  UNION ALL
  SELECT a.attname, 'generated column', NULL, pg_get_expr(d.adbin, d.adrelid), false
  FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE a.attgenerated <> '' AND d.adrelid IN (SELECT oid FROM family)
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
    WHEN relrowsecurity THEN 'has row-level security, so a confirm or cancel might not see its row: write the phases by hand'
    WHEN EXISTS (SELECT FROM pg_catalog.pg_rewrite WHERE ev_class = target.oid)
      THEN 'has a rule, which can replace any statement: write the phases by hand' END,
  'Columns', (SELECT json_agg(description ORDER BY attnum) FROM columns),
  'Keys', (SELECT json_agg(columns ORDER BY NOT indisprimary, relname) FROM indexes
    WHERE indrelid = target.oid AND indisunique AND indisvalid AND NOT indisexclusion AND indexprs IS NULL AND indpred IS NULL),
  'Constraints', (SELECT json_agg(c ORDER BY c."Kind", c."Name") FROM constraints c),
  'Triggers', (SELECT json_agg(t ORDER BY t."Name") FROM triggers t),
  'DefersUnique', EXISTS (SELECT FROM indexes WHERE NOT indimmediate))
FROM target

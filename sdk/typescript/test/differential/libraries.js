// Describes each library to the programs:
//
//   plain(work)            its own transaction
//   local                  its adapter for local commits
//   own(options)           its adapter for branches, if it has one
//   query(db, statement)   raw SQL, which returns rows
//   insert(db, id, price)  an order, through its models if it has any
//   nest(db, work)         its nested transaction, or a savepoint in plain SQL
import { localDrizzle, localKnex, localPg, localPrisma } from "@assent-tx/sdk";
import { fromDrizzle } from "@assent-tx/sdk/drizzle";
import { fromAdapter, fromPg } from "@assent-tx/sdk/pg";
import { AssentPrismaPg, fromPrisma } from "@assent-tx/sdk/prisma";
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable, text } from "drizzle-orm/pg-core";
import Knex from "knex";
import { Kysely, PostgresDialect } from "kysely";
import { createPool } from "mysql2/promise";
import { Pool } from "pg";
import { Sequelize } from "sequelize";
import { DataSource, EntitySchema } from "typeorm";
import { PrismaClient as MysqlClient } from "../prisma/dist/generated/mysql/client.js";
import { PrismaClient } from "../prisma/dist/generated/prisma/client.js";
import { localKysely, localSequelize, localTypeorm } from "../scenarios.js";

export const Order = new EntitySchema({
  name: "orders",
  columns: { id: { type: String, primary: true }, price: { type: Number } },
});

const PATIENT = { maxWait: 240_000, timeout: 240_000 };

/** Connections stay open, so that a program finds the session that its predecessor has left. */
function openPool({ engine, dsn, defer }) {
  const pool = engine === "mysql" ? createPool(dsn) : new Pool({ connectionString: dsn, idleTimeoutMillis: 0 });
  defer(() => pool.end());
  return pool;
}

function onDriver(connect) {
  return async (work) => {
    const connection = await connect();
    try {
      await connection.query("BEGIN");
      await work(connection);
      await connection.query("COMMIT");
    } catch (error) {
      await connection.query("ROLLBACK");
      throw error;
    } finally {
      connection.release();
    }
  };
}

/** `prisma` may be an extended client. */
function describePrisma(server, prisma, adapter) {
  return {
    plain: (work) => prisma.$transaction(work, PATIENT),
    local: localPrisma(server.engine, prisma, PATIENT),
    query: (db, statement) => (statement.startsWith("SELECT") ? db.$queryRawUnsafe(statement) : db.$executeRawUnsafe(statement)),
    nest: (db, work) => db.$transaction(work),
    ...(adapter && {
      prisma,
      own: (options) => fromPrisma(prisma, adapter, options),
      insert: (db, id, price) => db.order.create({ data: { id, price } }),
      extend: (extension) => withDefaults(describePrisma(server, prisma.$extends(extension), adapter)),
    }),
  };
}

const LIBRARIES = {
  pg(server) {
    const pool = openPool(server);
    return { plain: onDriver(() => pool.connect()), local: localPg("postgres", pool), own: (options) => fromPg(pool, options) };
  },

  mysql2(server) {
    const pool = openPool(server);
    const plain = onDriver(() => pool.getConnection());
    const query = async (connection, statement) => (await connection.query(statement))[0];
    const tracking = { dialect: () => "mysql", query };
    return { plain, local: { service: "mysql", transaction: plain, execute: query, tracking } };
  },

  Drizzle(server) {
    const isMysql = server.engine === "mysql";
    const db = (isMysql ? drizzleMysql : drizzle)(openPool(server));
    const orders = pgTable("orders", { id: text(), price: integer() });
    return {
      plain: (work) => db.transaction(work),
      local: localDrizzle(server.engine, db),
      nest: (tx, work) => tx.transaction(work),
      ...(!isMysql && {
        own: (options) => fromDrizzle(db, options),
        insert: (tx, id, price) => tx.insert(orders).values({ id, price }),
      }),
    };
  },

  Prisma(server) {
    const adapter = server.engine === "postgres" && new AssentPrismaPg(openPool(server));
    const prisma = adapter
      ? new PrismaClient({ adapter })
      : new MysqlClient({ adapter: new PrismaMariaDb(`${server.dsn}?connectionLimit=1`) });
    server.defer(() => prisma.$disconnect());
    return describePrisma(server, prisma, adapter);
  },

  Knex({ engine, dsn, defer }) {
    const knex = Knex({ client: engine === "mysql" ? "mysql2" : "pg", connection: dsn, pool: { min: 1, max: 1 } });
    defer(() => knex.destroy());
    return {
      plain: (work) => knex.transaction(work),
      local: localKnex(engine, knex),
      query: (trx, statement) => trx.raw(statement).then((result) => result.rows ?? result[0]),
      insert: (trx, id, price) => trx("orders").insert({ id, price }),
      nest: (trx, work) => trx.transaction(work),
    };
  },

  Kysely(server) {
    const pool = openPool(server);
    const local = localKysely(server.engine, server.engine, pool.pool ?? pool);
    function run(client, work) {
      const single = { connect: async () => ({ query: client.query, release() {} }), end: async () => {} };
      return work(new Kysely({ dialect: new PostgresDialect({ pool: single }) }));
    }
    return {
      plain: local.transaction,
      local,
      own: server.engine === "postgres" ? (options) => fromAdapter(pool, { run }, options) : undefined,
      insert: (tx, id, price) => tx.insertInto("orders").values({ id, price }).execute(),
    };
  },

  async TypeORM({ engine, dsn, defer }) {
    const extra = engine === "postgres" ? { idleTimeoutMillis: 0 } : {};
    const source = await new DataSource({ type: engine, url: dsn, entities: [Order], extra }).initialize();
    defer(() => source.destroy());
    return {
      source,
      plain: (work) => source.transaction(work),
      local: localTypeorm(engine, source),
      insert: (manager, id, price) => manager.insert(Order, { id, price }),
      nest: (manager, work) => manager.transaction(work),
    };
  },

  Sequelize({ engine, dsn, defer }) {
    const sequelize = new Sequelize(dsn, { logging: false, pool: { min: 1, max: 1 } });
    defer(() => sequelize.close());
    const columns = { id: { type: Sequelize.STRING, primaryKey: true }, price: Sequelize.INTEGER };
    const orders = sequelize.define("orders", columns, { timestamps: false });
    return {
      plain: (work) => sequelize.transaction(work),
      local: localSequelize(engine, sequelize),
      insert: (transaction, id, price) => orders.create({ id, price }, { transaction }),
      nest: (transaction, work) => sequelize.transaction({ transaction }, work),
    };
  },
};

function withDefaults(library) {
  const query = library.query ?? library.local.tracking.query;
  let savepoints = 0;
  async function nest(db, work) {
    const name = `nested_${++savepoints}`;
    await query(db, `SAVEPOINT ${name}`);
    await work(db).catch((error) => query(db, `ROLLBACK TO SAVEPOINT ${name}`).then(() => Promise.reject(error)));
    await query(db, `RELEASE SAVEPOINT ${name}`);
  }
  return { query, nest, insert: (db, id, price) => query(db, `INSERT INTO orders VALUES ('${id}', ${price})`), ...library };
}

/** `server.engine` is also the name of its agent, and `server.defer` registers a cleanup. */
export const openLibrary = async (name, server) => withDefaults(await LIBRARIES[name](server));

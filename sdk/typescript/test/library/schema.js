import { integer, pgTable } from "drizzle-orm/pg-core";

const counter = () => integer().notNull().default(0);

export const books = pgTable("books", { id: integer().primaryKey(), lent: counter(), views: counter() });
export const readers = pgTable("readers", { id: integer().primaryKey(), borrowed: counter() });
export const loans = pgTable("loans", { id: integer().primaryKey(), book: integer(), reader: integer() });
export const notices = pgTable("notices", { loan: integer() });

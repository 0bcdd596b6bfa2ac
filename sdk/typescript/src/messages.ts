// The check of messages for a broker's agent.
import { types } from "node:util";
import { isObject } from "./json.js";

/**
 * Returns the operation, unless a message has bytes as its `value`. JSON has no bytes, so consumers would get an object
 * such as `{"type":"Buffer",…}`. Call it before the operation is copied through JSON.
 */
export function checkMessages<T extends { action?: unknown; payload?: unknown }>(operation: T): T {
  const { action, payload } = operation;
  if (action !== "publish" || !isObject(payload) || !Array.isArray(payload.messages)) return operation;
  const index = payload.messages.findIndex((message) => isObject(message) && isBytes(message.value));
  if (index < 0) return operation;
  throw new TypeError(
    `messages[${index}].value holds bytes, but is published as JSON: send value_base64: buffer.toString("base64"), ` +
      "or a string in value_text. If this action does not belong to a broker's agent, convert the value to JSON yourself",
  );
}

const isBytes = (value: unknown): boolean => ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value) || value instanceof Blob;

// One interface to KV version 1, KV version 2 and the cubbyhole.

import { ApiError, read, write } from "../lib/api.js";
import { href } from "../lib/route.js";

/** @import {Json} from "../lib/text.js" */
/** `data` is null if the secret is missing or deleted. @typedef {{data: Json, version: number, created?: string}} Secret */

export class KvStore {
  /** @param {string} base The mount's path. @param {Json} mount Its entry in the mount table. */
  constructor(base, mount) {
    this.base = base;
    this.versioned = mount.options?.version === "2";
  }

  /** @param {string} prefix Such as `data`. @param {string} name @returns {string} */
  path(prefix, name) {
    return this.base + (this.versioned ? `${prefix}/` : "") + name;
  }

  /** @param {string} name @param {Record<string, string>} [query] @returns {string} */
  link(name, query) {
    return href("secrets", this.base + name, query);
  }

  /** The secrets and folders that these policy paths name. @param {string[]} granted @returns {string[]} */
  named(granted) {
    const prefix = this.path("data", "");
    const names = granted
      .filter((path) => path.startsWith(prefix))
      .map((path) => path.slice(prefix.length).replace(/(?<=^|\/)(\+(\/.*)?|[^/]*\*)$/, ""));
    return [...new Set(names)].filter(Boolean);
  }

  /** @param {string} name @param {string} [version] @returns {Promise<Secret>} */
  async get(name, version) {
    const found = await read(this.path("data", name), {
      exact: true,
      query: version ? { version } : {},
    }).catch((error) => {
      // The 404 of a deleted version has its metadata.
      if (error instanceof ApiError && error.status === 404) return error.body.data;
      throw error;
    });
    if (!this.versioned) return { data: found ?? null, version: 0 };
    return {
      data: found?.data ?? null,
      version: found?.metadata?.version ?? 0,
      created: found?.metadata?.created_time,
    };
  }

  /** @param {string} name @param {Json} data @param {number} cas The version to replace. @returns {Promise<Json>} */
  put(name, data, cas) {
    return write(this.path("data", name), this.versioned ? { data, options: { cas } } : data);
  }
}

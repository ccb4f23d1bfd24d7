// The live state of the nodes, this node's traffic, and backups.

import { read, request, send, session } from "../lib/api.js";
import { button, notice, problem } from "../lib/controls.js";
import { div, download, drawing, fill, h, icon } from "../lib/dom.js";
import { requires } from "../lib/permissions.js";
import { count, time, toSeconds } from "../lib/text.js";
import { badge, card, header, muted, properties } from "../lib/views.js";
import { lastView, regionsView } from "./regions.js";

/** @import {Content} from "../lib/dom.js" */
/** @import {Json} from "../lib/text.js" */
/** Totals since the node started. @typedef {{at: number, requests: number, seconds: number}} Sample */

const POLL_MS = 2000;
const SAMPLES_MAX = 60;

/** @type {import("../lib/route.js").Page} */
export async function cluster() {
  const [nodes, traffic] = [div("stack"), div("grid")];
  /** @type {Sample[]} */
  const samples = [];
  /** @type {() => Promise<void>} */
  async function poll() {
    // With an explicit token, a poll never opens the sign-in dialog.
    const options = { namespace: "", once: true, token: session.get()?.token };
    const state = read("sys/storage/raft/autopilot/state", options).then(members, lastView);
    const metrics = request("GET", "sys/metrics", options).then((all) => plots(samples, all), problem);
    fill(nodes, await state);
    fill(traffic, await metrics);
    setTimeout(() => nodes.isConnected && poll(), POLL_MS);
  }
  await poll();
  return [
    header(
      "Cluster",
      [],
      requires("read", "sys/storage/raft/snapshot", button("Download backup", backup, "primary")),
    ),
    nodes,
    h("h2", {}, "Traffic on this node"),
    traffic,
  ];
}

/** @type {() => Promise<void>} */
async function backup() {
  const response = await send("GET", "sys/storage/raft/snapshot", { namespace: "" });
  download(
    `conclave-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.snap`,
    await response.blob(),
  );
}

/** @type {(node: Json) => boolean} */
export const isUnreachable = (node) => node.node_status !== "alive";

/** A cause that only restates the role is no problem. @type {(node: Json) => boolean} */
const hasProblem = (node) => (node.causes ?? []).some((/** @type {string} */ cause) => cause !== node.role);

/** A member before version 0.3.0 does not report it. @type {(node: Json) => string} */
function serves({ ready, writes_refused }) {
  if (typeof ready !== "boolean") return "Unknown";
  if (!ready) return "No clients";
  return writes_refused ? "Reads; writes are refused" : "Reads and writes";
}

/** @type {(state: Json) => Content} */
function members(state) {
  const { healthy, failure_tolerance, servers, voters } = state;
  // Autopilot counts a silent voter as healthy until its contact threshold has passed.
  const silent = Object.values(servers).filter(
    (node) => node.healthy && isUnreachable(node) && voters.includes(node.name),
  );
  const tolerance = Math.max(0, failure_tolerance - silent.length);
  const cards = Object.values(servers).map((node) =>
    div(
      `card node ${node.healthy && !isUnreachable(node) ? "" : "down"}`,
      h(
        "header",
        {},
        h("h2", { class: "entry" }, icon("server"), node.name),
        badge(node.role, node.role === "leader" ? "info" : ""),
      ),
      muted(node.api_address),
      muted([node.region, node.zone].filter(Boolean).join(" / ")),
      // Its last report says nothing about its state now.
      isUnreachable(node)
        ? notice("bad", `Unreachable since ${time(Date.now() - toSeconds(node.last_contact) * 1000)}`)
        : properties([
            ["Health", node.healthy ? badge("healthy", "good") : badge("unhealthy", "bad")],
            ["Serves", serves(node)],
            [
              "Seal",
              node.role === "tiebreaker"
                ? "Holds no key"
                : node.sealed
                  ? "Sealed"
                  : node.sealed === false
                    ? "Unsealed"
                    : "Unknown",
            ],
            ["Lag", `${node.lag ?? "?"} entries${node.lag_ms ? `, ${node.lag_ms.toLocaleString()} ms` : ""}`],
            [
              "Free disk",
              node.disk_free_bytes ? `${(node.disk_free_bytes / 2 ** 30).toFixed(1)} GiB` : "Unknown",
            ],
            ["Version", node.version || "Unknown"],
          ]),
      hasProblem(node) && notice(node.healthy ? "warning" : "bad", node.reason),
    ),
  );
  return [
    div(
      "row",
      healthy && !Object.values(servers).some(isUnreachable)
        ? badge("All nodes healthy", "good")
        : badge("Degraded", "bad"),
      muted(`Can lose ${count(tolerance, "more voter")} and keep serving.`),
    ),
    regionsView(state),
    div("grid", cards),
    voters.length < 3 &&
      muted(
        "Three nodes survive the loss of one. If this server was created by ",
        h("code", {}, "conclaved setup"),
        ", run ",
        h("code", {}, "conclaved add-node"),
        " on it to add another.",
      ),
  ];
}

/** Adds a sample, and plots the differences between samples. @type {(samples: Sample[], metrics: {Samples: Json[]}) => Content} */
function plots(samples, metrics) {
  const series = metrics.Samples.filter(({ Name }) => Name === "conclave_http_request_seconds");
  const [requests, seconds] = ["Count", "Sum"].map((key) => series.reduce((sum, one) => sum + one[key], 0));
  // The totals fall when the node restarts.
  if (requests < (samples.at(-1)?.requests ?? 0)) samples.length = 0;
  if (samples.push({ at: performance.now() / 1000, requests, seconds }) > SAMPLES_MAX) samples.shift();
  /** @type {(top: keyof Sample, bottom: keyof Sample) => number[]} */
  const ratios = (top, bottom) =>
    samples
      .slice(1)
      .map((now, index) => (now[top] - samples[index][top]) / (now[bottom] - samples[index][bottom]) || 0);
  return [
    plot("Requests", "per second", ratios("requests", "at")),
    plot(
      "Mean latency",
      "ms",
      ratios("seconds", "requests").map((value) => value * 1000),
    ),
  ];
}

/** @type {(name: string, unit: string, values: number[]) => HTMLElement} */
function plot(name, unit, values) {
  const peak = Math.max(...values, 0);
  const points = values.map(
    (value, index) => `L${(100 * index) / (values.length - 1 || 1)} ${100 - (90 * value) / (peak || 1)}`,
  );
  return card(
    h(
      "header",
      {},
      div("", muted(name), h("strong", {}, values.at(-1)?.toFixed(1) ?? "…"), ` ${unit}`),
      muted(`peak ${peak.toFixed(1)}`),
    ),
    drawing("plot", "1 0 98 100", `M0 105${values.length > 1 ? points.join("") : ""}L100 105`),
  );
}

// @ts-check
// The validators of every epoch. Records are final, so each is read once.

/** @import { Gateway } from "./rpc.js" */

/**
 * @typedef {{node_id: string, public_key: string}} Member
 * @typedef {{number: number, succeeds: string, members: Member[]}} EpochRecord
 * @typedef {{height: number, record: string, change: string, approved_by: string[], signed: {record: EpochRecord}, predecessor?: EpochRecord}} Entry
 * @typedef {{height: number, summary: string, approvers: string[], joined: Member[], left: Member[]}} Start `height` is the last block before the epoch
 * @typedef {{number: number, hash: string, members: Member[], start?: Start}} Epoch that of the genesis has no start
 */

/** @type {Epoch[]} */
let known = [];

/** @param {Member[]} members @param {Member[]} others */
const except = (members, others) => members.filter((member) => others.every((other) => other.public_key !== member.public_key));

/** Adds the later epochs; starts again if they are of another chain. @param {Gateway} gateway @param {Epoch[]} earlier @returns {Promise<Epoch[]>} */
async function extended(gateway, earlier) {
  const epochs = [...earlier];
  for (;;) {
    /** @type {Entry[]} */
    const page = await gateway.call("axolotl_getEpochRecords", epochs.at(-1)?.number ?? 0);
    if (!page.length) return epochs;
    for (const { height, record, change, approved_by, signed, predecessor } of page) {
      const { number, succeeds, members } = signed.record;
      if (earlier.length && epochs.at(-1)?.hash !== succeeds) return extended(gateway, []);
      // Only the first entry of a page has a predecessor. On the first page, that is the genesis epoch.
      if (!epochs.length && predecessor) epochs.push({ number: predecessor.number, hash: succeeds, members: predecessor.members });
      const before = epochs.at(-1)?.members ?? members;
      const start = { height, summary: change, approvers: approved_by, joined: except(members, before), left: except(before, members) };
      epochs.push({ number, hash: record, members, start });
    }
  }
}

/** Returns all epochs, oldest first. @param {Gateway} gateway @returns {Promise<Epoch[]>} */
export async function readEpochs(gateway) {
  const { epoch, record_hash: hash, validators } = await gateway.call("axolotl_getMembership");
  if (known.some((each) => each.hash === hash)) return known;
  const epochs = await extended(gateway, known.every((each) => each.number < epoch) ? known : []);
  known = epochs.length ? epochs : [{ number: epoch, hash, members: validators }];
  return known;
}

/** Returns the epoch that a block belongs to. @param {Epoch[]} epochs @param {number} height */
export const epochAt = (epochs, height) => epochs.filter(({ start }) => !start || start.height < height).at(-1);

/** Returns the epochs that begin right after a block: several, if a recovery followed. @param {Epoch[]} epochs @param {number} height */
export const epochsAfter = (epochs, height) => epochs.flatMap(({ start, ...epoch }) => (start?.height === height ? [{ ...epoch, ...start }] : []));

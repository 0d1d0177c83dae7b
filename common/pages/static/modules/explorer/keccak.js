// @ts-check
// Keccak-256 (FIPS 202, with the original padding that Ethereum uses), which browsers do not provide.

/** Bytes absorbed per permutation. */
const RATE = 136;
const ROUNDS = 24;

// A lane of 64 bits is two words, low first. The constants follow from sections 3.2.2 and 3.2.5 of the standard.
const ROTATIONS = new Uint8Array(25);
for (let step = 0, x = 1, y = 0; step < 24; step++) {
  ROTATIONS[x + 5 * y] = (((step + 1) * (step + 2)) / 2) % 64;
  [x, y] = [y, (2 * x + 3 * y) % 5];
}
const ROUND_CONSTANTS = new Uint32Array(2 * ROUNDS);
for (let step = 0, register = 1; step < 7 * ROUNDS; step++) {
  const bit = 2 ** (step % 7) - 1;
  if (register & 1) ROUND_CONSTANTS[2 * Math.floor(step / 7) + (bit >> 5)] |= 1 << (bit % 32);
  register = (register << 1) ^ (register & 0x80 ? 0x171 : 0);
}

/**
 * Returns one word of a lane that is rotated left.
 * @param {number} word @param {number} other the lane's other word @param {number} bits
 */
function rotated(word, other, bits) {
  if (bits >= 32) return rotated(other, word, bits - 32);
  return bits ? (word << bits) | (other >>> (32 - bits)) : word;
}

/** @param {Uint32Array} state */
function permute(state) {
  const parity = new Uint32Array(10);
  const moved = new Uint32Array(50);
  for (let round = 0; round < ROUNDS; round++) {
    for (let at = 0; at < 10; at++) parity[at] = state[at] ^ state[at + 10] ^ state[at + 20] ^ state[at + 30] ^ state[at + 40];
    for (let at = 0; at < 50; at++) {
      const next = (at + 2) % 10;
      state[at] ^= parity[(at + 8) % 10] ^ rotated(parity[next], parity[next ^ 1], 1);
    }
    for (let at = 0; at < 50; at++) {
      const lane = at >> 1;
      const x = lane % 5;
      const y = (lane - x) / 5;
      moved[2 * (y + 5 * ((2 * x + 3 * y) % 5)) + (at & 1)] = rotated(state[at], state[at ^ 1], ROTATIONS[lane]);
    }
    for (let at = 0; at < 50; at++) {
      const row = at - (at % 10);
      state[at] = moved[at] ^ (~moved[row + ((at + 2) % 10)] & moved[row + ((at + 4) % 10)]);
    }
    state[0] ^= ROUND_CONSTANTS[2 * round];
    state[1] ^= ROUND_CONSTANTS[2 * round + 1];
  }
}

/**
 * Returns the hash of bytes or of a text's UTF-8, as 64 hexadecimal digits after "0x".
 * @param {Uint8Array | string} input
 */
export function keccak(input) {
  const bytes = typeof input === "string" ? new TextEncoder().encode(input) : input;
  const padded = new Uint8Array((Math.floor(bytes.length / RATE) + 1) * RATE);
  padded.set(bytes);
  padded[bytes.length] = 1;
  padded[padded.length - 1] |= 0x80;
  const words = new DataView(padded.buffer);
  const state = new Uint32Array(50);
  for (let block = 0; block < padded.length; block += RATE) {
    for (let at = 0; at < RATE / 4; at++) state[at] ^= words.getUint32(block + 4 * at, true);
    permute(state);
  }
  let hash = "0x";
  for (let at = 0; at < 32; at++) hash += ((state[at >> 2] >>> (8 * (at % 4))) & 0xff).toString(16).padStart(2, "0");
  return hash;
}

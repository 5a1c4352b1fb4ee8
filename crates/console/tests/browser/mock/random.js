/**
 * Returns a deterministic random number generator.
 * @param {number} seed
 */
export function random(seed) {
  let state = seed;
  /** Returns an integer in [0, `most`). @param {number} most */
  return (most) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * most);
  };
}

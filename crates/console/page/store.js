// Observable values shared between components, some of them persisted in localStorage.
import { useEffect, useState } from "./vendor/hooks.js";

/**
 * @template T
 * @typedef {{ value: T, set: (value: T) => void, listeners: Set<() => void> }} Store
 */

/**
 * @template T
 * @param {T} value
 * @returns {Store<T>}
 */
export function store(value) {
  /** @type {Store<T>} */
  const state = {
    value,
    listeners: new Set(),
    set(next) {
      if (Object.is(state.value, next)) return;
      state.value = next;
      for (const read of [...state.listeners]) read();
    },
  };
  return state;
}

/**
 * Returns the store's value, and re-renders the component when it changes.
 * @template T
 * @param {Store<T>} from
 * @returns {T}
 */
export function useStore(from) {
  const [, draw] = useState(0);
  useEffect(() => {
    const seen = from.value;
    const read = () => draw((times) => times + 1);
    from.listeners.add(read);
    if (!Object.is(seen, from.value)) read();
    return () => void from.listeners.delete(read);
  }, [from]);
  return from.value;
}

/**
 * Returns a store that is persisted in localStorage, if that is available.
 * @param {string} name
 * @param {string} fallback
 * @returns {Store<string>}
 */
export function choice(name, fallback) {
  const key = `ostler.${name}`;
  let remembered;
  try {
    remembered = localStorage.getItem(key);
  } catch {
    // Without localStorage the value lasts until the page is reloaded.
  }
  const state = store(remembered ?? fallback);
  state.listeners.add(() => {
    try {
      localStorage.setItem(key, state.value);
    } catch {
      // The value is not persisted if localStorage is unavailable.
    }
  });
  return state;
}

// Applies the saved theme before the first paint, to avoid a flash of the wrong theme.
try {
  const chosen = localStorage.getItem("ostler.theme");
  if (chosen === "dark" || chosen === "light") document.documentElement.dataset.theme = chosen;
} catch {
  // Without localStorage, use the system theme.
}

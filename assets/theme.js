// Applies the saved theme before the first paint. The app manages it after that.
try {
  const theme = localStorage.getItem("kvorum.theme");
  if (theme === "light" || theme === "dark") document.documentElement.dataset.theme = theme;
} catch {
  // Storage is unavailable, so use the system theme.
}

// Replaces the script of mdbook-mermaid, which looks for theme buttons that this version of mdBook lacks.
globalThis.mermaid.initialize({ startOnLoad: true, theme: "neutral" });

// Command manual prepares the manual's Markdown for mdBook. build.sh runs it in the repository's root.
//
// It starts with the README and the index, and follows their links to find the other files. Each
// file keeps its path, so no link has to change. The table of contents is derived from the index.
package main

import (
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: manual DIR")
		os.Exit(2)
	}
	if err := writeSources(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "manual:", err)
		os.Exit(1)
	}
}

func writeSources(dir string) error {
	files, err := collect(os.DirFS("."))
	if err != nil {
		return err
	}
	files["SUMMARY.md"] = tableOfContents(files)

	for name, content := range files {
		target := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(target, []byte(content), 0o644); err != nil {
			return err
		}
	}
	return nil
}

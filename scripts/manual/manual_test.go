package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestTableOfContents(t *testing.T) {
	const index = `# Manual
Read the [README](../README.md#install) first.
## Run
- [Commands](run.md): see also the [limits](limits.md)
- [Commands again](run.md#canaries)
- [Another site](https://example.com/page.md)
## Reference
### Hosts
- [Limits](limits.md)
`
	const want = `- [Overview](README.md)
- [Contents](docs/README.md)

# Run

- [Commands](docs/run.md)

# Reference

- [Hosts]()
  - [Limits](docs/limits.md)

# Appendix

- [Changelog](CHANGELOG.md)
- [Licenses of this site](licenses.md)
`
	files, err := collect(fstest.MapFS{
		indexPage:          {Data: []byte(index)},
		readmePage:         {Data: []byte("![The console](docs/console.png)")},
		"CHANGELOG.md":     {Data: []byte("# Changelog")},
		"docs/console.png": {Data: []byte("pixels")},
		"docs/limits.md":   {Data: []byte("[Back](README.md), [down](#hosts)")},
		"docs/run.md":      {Data: []byte("[Changes](../CHANGELOG.md)")},
		"docs/unlinked.md": {},
	})
	if err != nil {
		t.Fatal(err)
	}

	if got := tableOfContents(files); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	if files["docs/console.png"] != "pixels" {
		t.Error("the image is missing")
	}
}

func TestLinkToMissingFile(t *testing.T) {
	_, err := collect(fstest.MapFS{indexPage: {Data: []byte("[Gone](gone.md)")}})

	const want = "docs/README.md: open docs/gone.md"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestCaptions(t *testing.T) {
	for _, c := range []struct{ name, fence, want string }{
		{"no title", "```console", "```console"},
		{"file", "```yaml title=\"<host>.yaml\"", "<div class=\"caption\">&lt;host&gt;.yaml</div>\n\n```yaml"},
		{"in a list", "  ```sh title=\"a.sh\"", "  <div class=\"caption\">a.sh</div>\n\n  ```sh"},
		{"diagram", "```mermaid", "<div class=\"caption\">Diagram, in Mermaid notation</div>\n\n```text"},
	} {
		if got := addCaptions(c.fence); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func FuzzMarkdown(f *testing.F) {
	f.Add("## Run\n### Hosts\n- [Top](../README.md#top)\n```sh title=\"a.sh\"\n")
	f.Fuzz(func(t *testing.T, text string) {
		tableOfContents(book{indexPage: text}) // must not panic

		once := addCaptions(text)
		if twice := addCaptions(once); twice != once {
			t.Errorf("a title or diagram is left in %q", once)
		}
	})
}

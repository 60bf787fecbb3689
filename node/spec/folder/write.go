package folder

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/definition"
)

// Folder is a folder that is about to be written.
type Folder struct {
	Dir   string
	Items []*Item // its definitions before the write

	Ignored []string // files of a kind that only a newer release knows; they are never changed
}

// Open reads a folder for writing. One that does not exist yet is empty.
// newerKinds is as for ReadExcept.
func Open(dir string, newerKinds ...string) (*Folder, error) {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return &Folder{Dir: dir}, nil
	}
	const lenient = true // a document whose source files cannot be embedded does not prevent the write
	f, err := readFolder(dir, lenient, newerKinds)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Path returns the path of one of the folder's files.
func (f *Folder) Path(file string) string { return filepath.Join(f.Dir, filepath.FromSlash(file)) }

// Shared reports whether an item's file is outside the folder, behind a symbolic
// link, so that other folders may depend on it.
func (f *Folder) Shared(item *Item) bool {
	dir, err := realPath(f.Dir)
	file, fileErr := realPath(f.Path(item.File))
	return err != nil || fileErr != nil || !within(dir, file)
}

// Written lists the files that Write changed.
type Written struct {
	Files   []string // created or changed
	Removed []string
	Hidden  []string // written, but ignored by Read because the name starts with a dot

	LostComments []string // lists of parameters or grants, which are written anew
}

// Write adds or updates items and deletes those in remove; everything else is
// kept. An item stays in the file that already defines it. A file whose
// definitions do not change is not touched, so it keeps its comments.
func (f *Folder) Write(items, remove []*Item) (*Written, error) {
	before := map[string][]*Item{}
	for _, item := range f.Items {
		before[item.File] = append(before[item.File], item)
	}
	after, err := f.arrange(items, remove)
	if err != nil {
		return nil, err
	}

	for _, file := range f.Ignored {
		if taken := after[file]; len(taken) > 0 {
			return nil, fmt.Errorf("cannot write %s: %s holds another definition; rename that file", taken[0].Name, file)
		}
	}

	w := &Written{}
	for _, file := range slices.Sorted(maps.Keys(after)) {
		if same(before[file], after[file]) {
			continue
		}
		var comments map[string]bool
		if typ := after[file][0].Type; typ == Parameter || typ == fleet.GrantType {
			comments = commentsIn(f.Path(file))
		}
		if err := writeFile(f.Path(file), after[file]); err != nil {
			return w, err
		}
		if len(comments) > 0 && losesAny(comments, commentsIn(f.Path(file))) {
			w.LostComments = append(w.LostComments, file)
		}
		w.Files = append(w.Files, file)
		if strings.Contains(file, "/.") {
			w.Hidden = append(w.Hidden, file)
		}
	}

	for _, file := range slices.Sorted(maps.Keys(before)) {
		if after[file] == nil {
			if err := os.Remove(f.Path(file)); err != nil {
				return w, err
			}
			w.Removed = append(w.Removed, file)
		}
	}
	return w, nil
}

var comment = lazyregexp.New(`(?m)(?:^|[ \t])#.*\w`)

// commentsIn returns what looks like the comments of a YAML file. That includes parts of some values.
func commentsIn(path string) map[string]bool {
	saved, _ := bounded.ReadFile(path, MaxFile) // a new file has none
	text, _ := savedtext.Decode(saved)          // reading the folder has reported an invalid file
	found := map[string]bool{}
	for _, match := range comment.FindAllString(string(text), -1) {
		found[strings.TrimSpace(match)] = true
	}
	return found
}

func losesAny(before, after map[string]bool) bool {
	maps.DeleteFunc(before, func(text string, _ bool) bool { return after[text] })
	return len(before) > 0
}

// arrange returns the items of each file after a write.
func (f *Folder) arrange(items, remove []*Item) (map[string][]*Item, error) {
	wanted := map[string]*Item{} // nil to remove
	for _, item := range remove {
		wanted[item.Key()] = nil
	}
	for _, item := range items {
		wanted[item.Key()] = item
	}

	// Existing items keep their files. Afterward, wanted holds only the items that still need one.
	l := &layout{files: map[string][]*Item{}, sizes: map[string]int{}, spelling: map[string]string{}}
	for _, old := range f.Items {
		item, changed := wanted[old.Key()]
		delete(wanted, old.Key())
		if !changed {
			item = old
		}
		if item == nil {
			continue // removed
		}
		if fits := l.put(old.File, item, MaxFile); !fits {
			wanted[item.Key()] = item // choose another file below
		}
	}

	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		if item := wanted[key]; item != nil {
			if err := l.place(item); err != nil {
				return nil, err
			}
		}
	}
	return l.files, nil
}

// layout assigns items to files.
type layout struct {
	files    map[string][]*Item
	sizes    map[string]int    // bytes, roughly
	spelling map[string]string // by lower-case name: some file systems ignore case
}

// put adds an item to a file, unless the file would exceed limit bytes or cannot
// hold it next to its other items.
func (l *layout) put(file string, item *Item, limit int) bool {
	// Only parameters count toward the limit, and a file's header counts only once.
	others := l.files[file]
	size := 0
	if item.Type == Parameter {
		size = len(formatParameters([]*Item{item}))
		if len(others) > 0 {
			headerSize := len(formatParameters(nil))
			size -= headerSize
		}
	}

	// An empty file accepts any item, whatever its size.
	if len(others) > 0 {
		canShare := others[0].Type == item.Type && sharesFile(item)
		if !canShare || l.sizes[file]+size > limit {
			return false
		}
	}

	l.files[file] = append(l.files[file], item)
	l.spelling[strings.ToLower(file)] = file
	l.sizes[file] += size
	return true
}

func sharesFile(item *Item) bool { return item.Type == Parameter || item.Type == fleet.GrantType }

// place chooses the file for a new item. Parameters are grouped into files by the first
// element of their path. Most other items get their own file.
func (l *layout) place(item *Item) error {
	base := definition.Of(item.Type).Dir + "/" + item.Name
	extension := ".yaml"
	switch {
	case item.Type == Parameter:
		first, _, nested := strings.Cut(strings.TrimPrefix(item.Name, "/"), "/")
		first = strings.TrimLeft(first, ".") // hidden files are not read
		if !nested || first == "" {
			first = "root"
		}
		base = fmt.Sprintf("parameters/%.200s", first)
	case item.Type == fleet.GrantType:
		base = "grants"
	case item.Type == Rule:
		extension = ".sql"
	case bytes.HasPrefix(bytes.TrimSpace(item.Content), []byte("{")):
		extension = ".json"
	}

	file := base + extension
	if !filepath.IsLocal(filepath.FromSlash(file)) {
		return fmt.Errorf("%.100q is not a valid file name", file)
	}
	if !sharesFile(item) {
		if !l.put(file, item, MaxFile) {
			return fmt.Errorf("cannot write %s: %s holds another definition; rename that file", item.Name, file)
		}
		return nil
	}

	// Try app.yaml, app-2.yaml and so on. Files are filled halfway, which leaves room for values to grow.
	for n := 2; ; n++ {
		spelled := cmp.Or(l.spelling[strings.ToLower(file)], file)
		if l.put(spelled, item, MaxFile/2) {
			return nil
		}
		file = fmt.Sprintf("%s-%d%s", base, n, extension)
	}
}

func same(a, b []*Item) bool {
	return slices.EqualFunc(sorted(a), sorted(b), func(a, b *Item) bool { return a.Key() == b.Key() && a.Equal(b) })
}

// writeFile writes a file atomically.
func writeFile(path string, items []*Item) error {
	content := items[0].Content
	if items[0].Type == Parameter {
		content = formatParameters(items)
	}
	if items[0].Type == fleet.GrantType {
		var err error
		if content, err = formatGrants(items); err != nil {
			return err
		}
	}

	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // keep the link
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return private.Replace(path, content, 0o644)
}

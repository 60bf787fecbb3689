//go:build unix

package files

// The actions fleet:line and fleet:block, which edit a part of a file.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/document"
	"fleet/node/feature/resource/safefile"
	"fleet/node/fleet"
)

func ensureLine(ctx context.Context, s *fileStep) error {
	return ensureEdit(ctx, s, "line", func(t *lines, in document.Edit, own content) error {
		line := strings.TrimRight(string(own.bytes), "\r\n")
		if strings.Contains(line, "\n") {
			return errors.New("input line has several lines; use the action fleet:block")
		}
		t.setLine(in, line)

		// Some programs use the first value of a setting, and others the last. The text may be confidential.
		if rivals := t.rivalsOf(in, line); len(rivals) > 0 {
			s.step.Remark("other lines also match regexp, and may override the managed one: line %s", fleet.FewOf(rivals))
		}
		return nil
	})
}

func ensureBlock(ctx context.Context, s *fileStep) error {
	return ensureEdit(ctx, s, "block", func(t *lines, in document.Edit, own content) error {
		return t.setBlock(in, string(own.bytes))
	})
}

// ensureEdit makes one pass of either action. input is "line" or "block", the input that has the
// step's own text, and edit applies that text to the file's lines. The rest, such as permissions and
// the atomic write, works as in fleet:file.
func ensureEdit(ctx context.Context, s *fileStep, input string, edit func(*lines, document.Edit, content) error) error {
	in, editErr := s.step.Step.Edit()
	create, createErr := s.step.Flag("create", false)
	own, contentErr := s.inputContent(ctx, input)
	f, specErr := newFileSpec(ctx, s, unix.S_IFREG)
	if err := cmp.Or(editErr, createErr, contentErr, specErr); err != nil {
		return err
	}

	f.content = own
	f.executable = false
	f.what = "set the " + input
	if in.Absent {
		f.what = "remove the " + input
	}

	// In both the argument and the result, nil stands for a missing file.
	f.edit = func(old []byte) ([]byte, error) {
		missing := old == nil
		if missing && in.Absent {
			return nil, nil
		}
		if missing && !create {
			if !s.step.Check || !s.earlierStepMayCreate(f.path) {
				return nil, errors.New("the file does not exist; to create it, set create to true")
			}
			f.whatIfMissing = f.what + ", if an earlier step creates the file"
		}

		t := splitLines(string(old))
		if err := edit(t, in, own); err != nil {
			return nil, err
		}
		return append([]byte{}, t.String()...), nil // not nil, even if the file becomes empty
	}
	return f.ensure(ctx, s)
}

// applyEdit returns the result of applying edit to the entry's content.
func applyEdit(e *safefile.Entry, edit func(old []byte) ([]byte, error)) ([]byte, error) {
	old, err := editableText(e)
	if err != nil {
		return nil, fmt.Errorf("file %s: %w", e.Path, err)
	}
	next, err := edit(old)
	if err != nil {
		return nil, fmt.Errorf("file %s: %w", e.Path, err)
	}
	return next, nil
}

// editableText returns the content of a text file, or nil if the entry does not exist.
func editableText(e *safefile.Entry) ([]byte, error) {
	switch {
	case e.Kind() == kindAbsent:
		return nil, nil
	case e.Kind() != unix.S_IFREG || e.Stat.Size > maxSavedFile:
		return nil, fmt.Errorf("expected a regular file of at most %d MiB", maxSavedFile>>20)
	}

	text, err := e.Content(maxSavedFile)
	if slices.Contains(text, 0) {
		return nil, errors.New("it is not a text file, or is encoded as UTF-16")
	}
	return text, err
}

// lines is a text in which every line keeps its ending.
type lines struct {
	bom    string // the byte order mark, if the text starts with one
	all    []string
	ending string // of new lines
}

func splitLines(text string) *lines {
	body := strings.TrimPrefix(text, "\ufeff")
	t := &lines{bom: text[:len(text)-len(body)], all: slices.Collect(strings.Lines(body)), ending: "\n"}
	if len(t.all) > 0 && strings.HasSuffix(t.all[0], "\r\n") {
		t.ending = "\r\n"
	}
	return t
}

func (t *lines) String() string { return t.bom + strings.Join(t.all, "") }

func trimLineEnding(line string) string { return strings.TrimRight(line, "\r\n") }

// find returns the indexes of the lines that match, without their endings.
func (t *lines) find(matches func(string) bool) (found []int) {
	for i, line := range t.all {
		if matches(trimLineEnding(line)) {
			found = append(found, i)
		}
	}
	return found
}

func equalTo(want string) func(string) bool { return func(line string) bool { return line == want } }

// replace replaces the lines [from, to), unless they differ only in their endings.
func (t *lines) replace(from, to int, with ...string) {
	if slices.EqualFunc(t.all[from:to], with, func(a, b string) bool { return trimLineEnding(a) == trimLineEnding(b) }) {
		return
	}

	// A file's last line may lack its ending, and needs one before another line can follow.
	if from > 0 && !strings.HasSuffix(t.all[from-1], "\n") {
		t.all[from-1] += t.ending
	}
	t.all = slices.Replace(t.all, from, to, with...)
	for i := range with {
		t.all[from+i] = trimLineEnding(with[i]) + t.ending
	}
}

// lastMatch returns the index of the last line that matches anchor, which may be nil, or -1.
func (t *lines) lastMatch(anchor *regexp.Regexp) int {
	if anchor == nil {
		return -1
	}
	for i, line := range slices.Backward(t.all) {
		if anchor.MatchString(trimLineEnding(line)) {
			return i
		}
	}
	return -1
}

// insert adds lines at the last match of the anchor, or else at the end.
func (t *lines) insert(in document.Edit, added ...string) {
	at := len(t.all)
	if i := t.lastMatch(in.Before); i >= 0 {
		at = i
	}
	if i := t.lastMatch(in.After); i >= 0 {
		at = i + 1
	}
	if in.AtStart {
		at = 0
	}
	t.replace(at, at, added...)
}

// setLine replaces the lines that in.Match selects with line, or removes them if in.Absent is set. For
// example, the pattern "^#?Port " and the line "Port 2222" replace "#Port 22". If nothing matches, the
// line is inserted, unless the text already has it.
func (t *lines) setLine(in document.Edit, line string) {
	matches := equalTo(line)
	if in.Match != nil {
		matches = in.Match.MatchString
	}

	switch found := t.find(matches); {
	case in.Absent:
		t.all = slices.DeleteFunc(t.all, func(l string) bool { return matches(trimLineEnding(l)) })
	case len(found) > 0:
		// If the new line matches too, only the last match is replaced. If it does not, all
		// are, because otherwise each run would replace one more.
		if matches(line) {
			found = found[len(found)-1:]
		}
		for _, i := range found {
			t.replace(i, i+1, line)
		}
	case len(t.find(equalTo(line))) == 0:
		t.insert(in, line)
	}
}

// rivalsOf returns the numbers of the lines that in.Match selects, and that differ from line. Comments do
// not count, because a pattern such as "^#?Port " selects them only to find the place.
func (t *lines) rivalsOf(in document.Edit, line string) (numbers []string) {
	if in.Match == nil || in.Absent {
		return nil
	}
	for _, i := range t.find(in.Match.MatchString) {
		other := strings.TrimSpace(t.all[i])
		isComment := slices.ContainsFunc([]string{"#", ";", "//", "--"}, func(mark string) bool { return strings.HasPrefix(other, mark) })
		if !isComment && !slices.Equal(strings.Fields(other), strings.Fields(line)) {
			numbers = append(numbers, strconv.Itoa(i+1))
		}
	}
	return numbers
}

// setBlock puts text between the marker lines in.Begin and in.End, and adds those if they are missing.
// With in.Absent or an empty text, it removes the block and its markers.
func (t *lines) setBlock(in document.Edit, text string) error {
	block := splitLines(text)
	if len(block.find(equalTo(in.Begin)))+len(block.find(equalTo(in.End))) > 0 {
		return errors.New("the block contains its own marker")
	}

	var wanted []string
	if !in.Absent && text != "" {
		wanted = slices.Concat([]string{in.Begin}, block.all, []string{in.End})
	}

	begins := t.find(equalTo(in.Begin))
	ends := t.find(equalTo(in.End))
	switch {
	case len(begins) == 0 && len(ends) == 0:
		t.insert(in, wanted...)
	case len(begins) == 1 && len(ends) == 1 && begins[0] < ends[0]:
		t.replace(begins[0], ends[0]+1, wanted...)
	default: // a guess could delete lines that are not fleet's
		return fmt.Errorf("expected one line %q followed by one line %q; repair the markers", in.Begin, in.End)
	}
	return nil
}

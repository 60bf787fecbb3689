package transcript

// A screen emits every version of a line that held text of its own. The filters in this file remove
// the versions that would only get in a reader's way.

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// typingFilter drops the versions that come from typing in the middle of a line. Shells and editors
// rewrite the rest of the line at each key, but the next version has all of that text.
type typingFilter struct {
	emit func(entry) error
	held []entry
}

// maxHeld leaves room for an editor's status line between two versions of a line.
const maxHeld = 8

func (f *typingFilter) add(e entry) error {
	f.held = slices.DeleteFunc(f.held, func(old entry) bool {
		isDraft := old.Kind == Erased && !old.finished
		return isDraft && old.of == e.of && extends(e.Text, old.Text)
	})
	f.held = append(f.held, e)
	if len(f.held) <= maxHeld {
		return nil
	}

	oldest := f.held[0]
	f.held = slices.Delete(f.held, 0, 1)
	return f.emit(oldest)
}

func (f *typingFilter) close() error {
	for _, e := range f.held {
		if err := f.emit(e); err != nil {
			return err
		}
	}
	return nil
}

// extends reports whether text is old with something inserted in one place.
func extends(text, old string) bool {
	if len(text) < len(old) {
		return false
	}
	same := 0
	for same < len(old) && text[same] == old[same] {
		same++
	}
	return strings.HasSuffix(text, old[same:])
}

// folder replaces the lines that resemble the one before them with a note.
type folder struct {
	emit func(Line) error

	first   entry // of the current run; it has been emitted
	last    entry
	skipped int
}

func (f *folder) add(e entry) error {
	if resembles(e, f.first) {
		f.last = e
		f.skipped++
		return nil
	}

	if err := f.close(); err != nil {
		return err
	}
	f.first = e
	return f.emit(e.escaped())
}

// close ends the current run.
func (f *folder) close() error {
	skipped := f.skipped
	f.skipped = 0

	switch skipped {
	case 0:
		return nil
	case 1:
		return f.emit(f.last.escaped())
	}
	text := fmt.Sprintf("%d similar lines omitted", skipped)
	return f.emit(Line{At: f.last.At, Kind: Note, Channel: f.last.Channel, Text: text})
}

// resembles reports whether two lines are states of a counter or progress bar, or the same filler,
// such as vim's "~".
func resembles(a, b entry) bool {
	if a.Kind != b.Kind || a.Channel != b.Channel {
		return false
	}
	if a.Kind == Erased {
		return a.of == b.of && !a.finished && letters(a.Text) == letters(b.Text)
	}
	return a.Kind == Screen && a.Text == b.Text && !hasLetterOrDigit(a.Text)
}

func letters(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) {
			return -1
		}
		return r
	}, text)
}

func hasLetterOrDigit(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) })
}

package logging

import (
	"fmt"
	"io"
	"os"
	"syscall"
)

// ToJournal reports whether w is connected to the systemd journal. It compares w with the file
// identified by JOURNAL_STREAM, because a child with redirected output still inherits the
// variable.
func ToJournal(w io.Writer, getenv func(string) string) bool {
	f, ok := w.(*os.File)
	if !ok || getenv("JOURNAL_STREAM") == "" {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

package remoterun

import "os"

// isAppendedTo reports whether a file was opened with ">>". The shell only seeks to the end of such a
// file, so an empty one cannot be told from one that is overwritten.
func isAppendedTo(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Size() > 0
}

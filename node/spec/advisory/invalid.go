package advisory

import (
	"fmt"
	"strings"
)

// maxNamed limits how many records an InvalidRecordsError describes.
const maxNamed = 10

// InvalidRecordsError names the records that were left out of input that was otherwise read in full.
type InvalidRecordsError struct {
	Count int
	named []string
}

func (e *InvalidRecordsError) Error() string {
	text := strings.Join(e.named, "; ")
	if more := e.Count - len(e.named); more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return text
}

func (e *InvalidRecordsError) add(description string) {
	e.Count++
	if len(e.named) < maxNamed {
		e.named = append(e.named, description)
	}
}

// Include adds the invalid records of a file.
func (e *InvalidRecordsError) Include(file string, other *InvalidRecordsError) {
	for _, description := range other.named {
		e.add(file + ": " + description)
	}
	e.Count += other.Count - len(other.named)
}

package filecopy

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// maxListed is the size in bytes after which changes are only counted.
const maxListed = 1 << 20

// Report is the output of a copy on one host: a line of JSON, and then a line for each deletion,
// or for each change in a dry run.
type Report struct {
	Changed int                    `json:"Changed"`           // files, folders and links
	Deleted int                    `json:"Deleted,omitempty"` // included in Changed
	Mounts  []string               `json:"Mounts,omitempty"`  // mount points in which nothing was deleted
	From    map[fleet.NodeID]int64 `json:"From,omitempty"`    // bytes by sender
	Corrupt []fleet.NodeID         `json:"Corrupt,omitempty"` // senders whose data did not match

	Unreachable []fleet.NodeID `json:"Unreachable,omitempty"`
	Notes       []string       `json:"Notes,omitempty"` // what replaced files had, and the new ones lack

	lines []byte
}

func (r *Report) add(change, path string, folder bool) {
	if folder {
		path += "/"
	}
	if quoted := strconv.Quote(path); quoted != `"`+path+`"` {
		path = quoted
	}

	r.Changed++
	if len(r.lines) < maxListed {
		r.lines = fmt.Appendln(r.lines, change, path)
	}
}

func (r *Report) write(w io.Writer) error {
	err := json.NewEncoder(w).Encode(r)
	if err == nil {
		_, err = w.Write(r.lines)
	}
	return err
}

// ParseReport reads the start of a host's output, and returns the complete lines after the JSON.
func ParseReport(output string) (r Report, changes []string, err error) {
	lines := strings.Split(output, "\n")
	err = json.Unmarshal([]byte(lines[0]), &r)
	return r, lines[1:max(1, len(lines)-1)], err
}

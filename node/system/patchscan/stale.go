package patchscan

import (
	"fmt"
	"time"
)

// StaleSource is the distribution's source of security fixes, when it has been quiet for so long that
// its mirror has probably stopped syncing.
type StaleSource struct {
	Name      string
	Published time.Time
}

func (s *StaleSource) String() string {
	return fmt.Sprintf("%s looks stale: it was last published on %s, so later fixes are not known; check that its mirror still syncs",
		s.Name, s.Published.UTC().Format(time.DateOnly))
}

package runcmd

import (
	"fmt"
	"sync/atomic"
)

// Remark prints a warning that limits what the step's success means, such as another line of a file
// that may override the managed one. An association shows the first remark of a run beside its status,
// because nobody reads the output of a run that is in sync.
func (t *Task) Remark(text string) {
	fmt.Fprintln(t.Stderr, "warning:", text)
	if t.remark != nil {
		t.remark.text.CompareAndSwap(nil, &text)
	}
}

// firstRemark holds the first Remark of a run.
type firstRemark struct{ text atomic.Pointer[string] }

// addTo returns the outcome of a whole document with the remark, if there is one. f may be nil.
func (f *firstRemark) addTo(whole Outcome) Outcome {
	if f != nil && f.text.Load() != nil {
		whole.Remark = *f.text.Load()
	}
	return whole
}

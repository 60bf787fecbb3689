package process

import "os"

// feedInput turns Input into a pipe in Stdin. The child reads it from memory, so it is never on disk.
// stop ends the writing, for a child that has exited without reading everything.
func (s *Spec) feedInput() (stop func(), err error) {
	if s.Input == nil {
		return func() {}, nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	s.Stdin = r

	stop = func() { _ = w.Close() } // it can be closed twice
	go func(input []byte) {
		defer stop()
		_, _ = w.Write(input) // a child need not read its input
	}(s.Input)
	return stop, nil
}

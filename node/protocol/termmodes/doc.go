// Package termmodes converts between a terminal's settings and the terminal modes of SSH. A client
// gets them from its terminal, and the host sets them on the session's.
package termmodes

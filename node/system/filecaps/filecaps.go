// Package filecaps reads the capabilities of a Linux executable, which setcap(8) stores in an
// extended attribute. They belong to one content and owner, so a file that replaces it has none.
package filecaps

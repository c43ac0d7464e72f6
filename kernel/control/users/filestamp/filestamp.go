// Package filestamp detects changes of the files with keys and certificates that a node reloads.
package filestamp

import "os"

// Stamp changes when a file does. It is comparable, and zero for a missing file.
type Stamp struct{ modified, size int64 }

// Of returns the stamp of a file, following symbolic links. Call it before reading the file, so that
// no change is missed.
func Of(path string) Stamp {
	info, err := os.Stat(path)
	if err != nil {
		return Stamp{}
	}
	return Stamp{info.ModTime().UnixNano(), info.Size()}
}

package background

import "strconv"

// DataGroup returns the Object of a data group.
func DataGroup(id uint32) Object {
	return Object{Type: "data_group", Name: strconv.FormatUint(uint64(id), 10)}
}

// File returns the Object of a file.
func File(path string) Object { return Object{Type: "file", Name: path} }

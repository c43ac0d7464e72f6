package cli

import (
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"
)

// readFileUpTo returns the content of a file of at most limit bytes. It refuses a larger regular file without reading it.
func readFileUpTo(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > limit {
		return nil, errTooLarge(path, limit)
	}
	return readUpTo(f, path, limit) // a pipe or a device has no size
}

// readUpTo reads an input of at most limit bytes to its end. name is for the error.
func readUpTo(in io.Reader, name string, limit int64) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(in, limit+1))
	if int64(len(content)) > limit {
		return nil, errTooLarge(name, limit)
	}
	return content, err
}

func errTooLarge(name string, limit int64) error {
	return fmt.Errorf("%s is larger than the limit of %s", name, humanize.IBytes(uint64(limit)))
}

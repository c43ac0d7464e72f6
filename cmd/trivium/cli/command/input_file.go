package command

import (
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"
)

// ReadFileUpTo returns the content of a file of at most limit bytes. It refuses a larger regular file without reading it.
func ReadFileUpTo(path string, limit int64) ([]byte, error) {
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
		return nil, ErrTooLarge(path, limit)
	}
	return ReadUpTo(f, path, limit) // a pipe or a device has no size
}

// ReadUpTo reads an input of at most limit bytes to its end. name is for the error.
func ReadUpTo(in io.Reader, name string, limit int64) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(in, limit+1))
	if int64(len(content)) > limit {
		return nil, ErrTooLarge(name, limit)
	}
	return content, err
}

// ErrTooLarge returns the error for an input that has more than limit bytes.
func ErrTooLarge(name string, limit int64) error {
	return fmt.Errorf("%s is larger than the limit of %s", name, humanize.IBytes(uint64(limit)))
}

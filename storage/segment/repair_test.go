package segment

import (
	"bytes"
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// Repair restores a corrupt header or footer exactly. It leaves a file with any other
// corruption unchanged.
func TestRepair(t *testing.T) {
	fs := vfstest.NewMem()
	size, sum := build(t, fs)
	whole := raw(t, fs)
	file, err := fs.OpenFile(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	for _, pos := range []int64{0, 7, 9, 31, 32, size / 2, size - FooterSize - 1, size - FooterSize, size - 30, size - 1} {
		corrupt := bytes.Clone(whole)
		corrupt[pos] ^= 4
		if _, err := file.WriteAt(corrupt, 0); err != nil {
			t.Fatal(err)
		}
		err := Repair(fs, name, 77, size, sum)
		if ends := pos < HeaderSize || pos >= size-FooterSize; ends {
			if got := raw(t, fs); err != nil || !bytes.Equal(got, whole) {
				t.Errorf("byte %d corrupt: Repair did not restore the file; error: %v", pos, err)
			}
		} else if got := raw(t, fs); !errors.Is(err, ErrCorrupt) || !bytes.Equal(got, corrupt) {
			t.Errorf("byte %d corrupt: Repair = %v, want a corruption error and the file unchanged", pos, err)
		}
	}

	if _, err := file.WriteAt(whole, 0); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{
		Repair(fs, name, 78, size, sum),
		Repair(fs, name, 77, size+1, sum),
		Repair(fs, name, 77, size, sum+1),
	} {
		if !errors.Is(err, ErrCorrupt) || !bytes.Equal(raw(t, fs), whole) {
			t.Errorf("Repair with a wrong ID, size or checksum = %v, want a corruption error and the file unchanged", err)
		}
	}
}

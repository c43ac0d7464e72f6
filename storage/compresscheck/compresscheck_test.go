package compresscheck

import (
	"strings"
	"testing"
)

func TestThisBuildCompressesAsTheFormatRequires(t *testing.T) {
	if err := Verify(); err != nil {
		t.Errorf("a cluster node would refuse to start; see docs/internals/changing-a-format.md:\n%v", err)
	}
}

// A sample that does not shrink is stored as it is, so its hash would say nothing about the encoder.
func TestEveryEncoderShrinksEverySample(t *testing.T) {
	for _, e := range encoders() {
		for i, batch := range samples() {
			got, err := e.compress(batch)
			if err != nil || len(got) == 0 || len(got) >= len(batch) {
				t.Errorf("%s, sample %d: got %d bytes and error %v, want 1 to %d bytes", e.name, i, len(got), err, len(batch)-1)
			}
		}
	}
}

func TestChangedOutputIsReportedWithItsLibrary(t *testing.T) {
	for _, e := range encoders() {
		original := e.compress
		e.compress = func(batch []byte) ([]byte, error) {
			compressed, err := original(batch)
			return append(compressed, 0), err
		}

		if err := e.verify(samples()); err == nil || !strings.Contains(err.Error(), e.module) {
			t.Errorf("%s with an extra byte: got error %v, want one that names %s", e.name, err, e.module)
		}
	}
}

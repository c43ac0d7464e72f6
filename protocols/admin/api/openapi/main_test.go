package main

import (
	"bytes"
	"os"
	"testing"
)

func TestFileIsUpToDate(t *testing.T) {
	const root = "../../../.."
	got, err := os.ReadFile(root + "/" + outputFile)
	if err != nil {
		t.Fatal(err)
	}

	want, err := generate(root)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s differs from the declarations; run `make generate`", outputFile)
	}
}

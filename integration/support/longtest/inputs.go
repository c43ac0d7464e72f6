package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// checkout has the hashes of the files that git tracks or would add, as they are on disk.
type checkout struct {
	Sources   string
	Documents string
}

// readCheckout hashes the checkout in the directory root.
func readCheckout(root string) (checkout, error) {
	list, err := exec.Command("git", "-C", root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").Output()
	if err != nil {
		return checkout{}, fmt.Errorf("list the files of %s with git: %w", root, err)
	}

	// Git lists new files first, so without sorting a commit would change the hash.
	names := strings.FieldsFunc(string(list), func(r rune) bool { return r == 0 })
	slices.Sort(names)

	var sources, documents []string
	for _, name := range names {
		content, err := readFileOrLink(filepath.Join(root, name))
		if errors.Is(err, fs.ErrNotExist) { // it was deleted, and git has not been told yet
			continue
		}
		if err != nil {
			return checkout{}, err
		}

		if isDocument(name) {
			documents = append(documents, name, hash(content))
		} else {
			sources = append(sources, name, hash(content))
		}
	}
	return checkout{Sources: hash(sources...), Documents: hash(documents...)}, nil
}

// readFileOrLink returns the content of a file, or the target of a symbolic link.
func readFileOrLink(path string) (string, error) {
	if target, err := os.Readlink(path); err == nil {
		return target, nil
	}

	content, err := os.ReadFile(path)
	return string(content), err
}

// isDocument reports whether a path is that of a Markdown file, or leads through a folder named docs.
func isDocument(path string) bool {
	return strings.HasSuffix(path, ".md") || slices.Contains(strings.Split(filepath.ToSlash(path), "/"), "docs")
}

// variablePrefixes select the environment variables that can change what a suite does.
var variablePrefixes = []string{"TEST_", "RAPID_", "TRIVIUM_", "RABBITMQ_", "KAFKA_", "GO", "CGO_"}

// hashVariables returns a hash of a command and of the environment in which this process would run it. The user is part of
// that environment, because many tests are skipped without root.
func hashVariables(command ...string) string {
	values := []string{runtime.Version(), fmt.Sprint(os.Geteuid())}
	for _, variable := range slices.Sorted(slices.Values(os.Environ())) {
		if slices.ContainsFunc(variablePrefixes, func(prefix string) bool { return strings.HasPrefix(variable, prefix) }) {
			values = append(values, variable)
		}
	}
	return hash(append(values, command...)...)
}

func hash(values ...string) string {
	sum := sha256.New()
	for _, value := range values {
		fmt.Fprintf(sum, "%d:%s", len(value), value)
	}
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

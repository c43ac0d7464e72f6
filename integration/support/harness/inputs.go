package harness

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// The go command reuses the result of a test until the test binary changes, or a file or variable that the test process
// has read. Another process builds the broker, so the harness must make the broker's sources inputs of the test.

// inputRoots are the files and folders of the module that other processes read for a test.
var inputRoots = []string{"go.mod", "cmd", "kernel", "metasvc", "protocols", "sharegroup", "storage", "integration/support/clients"}

// inputs returns the absolute paths of the sources of the broker and the clients, and of TRIVIUM_BIN. It includes the
// folders, whose modification times show new files.
func inputs() (paths []string, err error) {
	root, err := moduleRoot()
	if err != nil {
		return nil, err
	}

	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.Name() == "node_modules" && entry.IsDir() {
			return fs.SkipDir
		}
		paths = append(paths, path)
		return nil
	}
	for _, name := range inputRoots {
		if err := filepath.WalkDir(filepath.Join(root, name), visit); err != nil {
			return nil, fmt.Errorf("list the broker's sources: %w", err)
		}
	}

	if bin := os.Getenv("TRIVIUM_BIN"); bin != "" {
		paths = append(paths, bin)
	}
	return paths, nil
}

// testLog returns the file in which the testing framework lists the inputs, or "" if the result will not be cached.
func testLog() string {
	if f := flag.Lookup("test.testlogfile"); f != nil {
		return f.Value.String()
	}
	return ""
}

// recordInputs must be called during a test, when the testing framework logs the use of files.
var recordInputs = sync.OnceValue(func() error {
	if testLog() == "" {
		return nil
	}

	paths, err := inputs()
	for _, path := range paths {
		_, _ = os.Stat(path) // only the call matters
	}
	return err
})

// recordInputsAfterRun is for TestMain, whose calls the testing framework does not log. A test of a shared broker need not
// call the harness at all, so this appends to the log after testing.M.Run has closed it.
func recordInputsAfterRun() error {
	if testLog() == "" {
		return nil
	}

	paths, err := inputs()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(testLog(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o666)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(log, "getenv TRIVIUM_BIN\nstat %s\n", strings.Join(paths, "\nstat "))
	return errors.Join(err, log.Close())
}

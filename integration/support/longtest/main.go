// Command longtest runs the long suites one at a time, and does not repeat what has passed. `make test-long` runs it.
//
//	longtest [-fresh] [-make PROGRAM] [-dir DIRECTORY] SUITE...
//
// The long suites take hours, so a run is often interrupted. Go's test cache cannot resume it: the cache ignores a test
// with flags of its own, and every commit changes the version in the broker's binary. This command therefore keeps a
// file of results, with a line for each suite and each package that has ended.
//
// A suite is a make target. A result holds for as long as the sources of the checkout and the variables of the suite stay
// the same. The documents count as sources only for a package that has opened one, and for the suite of that package.
//
// To see the packages, the command names itself in the -exec flag of each `go test`, through the Makefile. Go then starts
// it in place of each test binary:
//
//	longtest package BINARY ARGUMENT...
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	var err error
	if len(os.Args) > 2 && os.Args[1] == "package" {
		err = runPackage(os.Args[2], os.Args[3:])
	} else {
		err = runSuites()
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func runSuites() error {
	fresh := flag.Bool("fresh", false, "repeat everything; this is also the case if the variable CI is set")
	program := flag.String("make", "make", "the make `program`")
	dir := flag.String("dir", "bin/test-long", "keep the results and the output in this `directory`")
	flag.Parse()

	r, err := newRunner(*program, *dir, *fresh || os.Getenv("CI") != "")
	if err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	return r.runAll(ctx, flag.Args())
}

package kernel

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// plainCharacters need no quotes in any shell.
const plainCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:="

// noCommand takes the place of a command that would act on an object with another name.
const noCommand = "# no command can be given for this name; use the console or the HTTP API"

// outsideQuotes moves characters out of single quotes. Within them, fish takes a backslash for an escape.
var outsideQuotes = strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`)

// Command returns a command line of trivium that an operator can paste into sh, bash, zsh or fish. Every suggested
// command that holds a name must come from it.
//
// words holds the subcommand and its flags, each flag as one --name=value. No argument can pose as a flag or as
// shell syntax, so arguments, the values of flags and the tenant may be names that a client chose. If a name cannot be
// written in a shell, the result is a comment that says so.
func Command(tenant string, words []string, arguments ...string) string {
	var flags []string
	line := []string{"trivium"}
	for _, word := range words {
		if strings.HasPrefix(word, "--") {
			flags = append(flags, word)
		} else {
			line = append(line, word)
		}
	}
	if tenant != "" { // also the default one, because the operator's profile may select another
		flags = append(flags, "--tenant="+tenant)
	}

	if slices.ContainsFunc(arguments, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		line = slices.Concat(line, flags, []string{"--"}, arguments)
	} else {
		line = slices.Concat(line, arguments, flags)
	}
	if slices.ContainsFunc(line, isUnwritable) {
		return noCommand
	}

	for i := range line {
		line[i] = quoteWord(line[i])
	}
	return strings.Join(line, " ")
}

// quoteWord returns the text that every shell reads as word. The text is printable and has no run of spaces, so it
// survives a terminal, a log and a web page.
func quoteWord(word string) string {
	isPrintable := utf8.ValidString(word) && !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) })

	switch {
	case word == "":
		return "''"
	case strings.Trim(word, plainCharacters) == "" && word[0] != '=': // zsh replaces =name by the path of a program
		return word
	case isPrintable && !strings.Contains(word, "  "):
		return "'" + outsideQuotes.Replace(word) + "'"
	}

	// Only printf can write any byte in all shells; dash and fish lack $'...'.
	var format strings.Builder
	for _, b := range []byte(word) {
		if b != '-' && strings.IndexByte(plainCharacters, b) >= 0 { // printf would take a leading dash for a flag
			format.WriteByte(b)
		} else {
			fmt.Fprintf(&format, `\%03o`, b)
		}
	}
	return `"$(printf '` + format.String() + `')"`
}

// isUnwritable reports whether no quoting yields word. An argument cannot hold NUL, and a shell removes the line breaks
// at the end of the output of printf.
func isUnwritable(word string) bool {
	return strings.Contains(word, "\x00") || strings.HasSuffix(word, "\n")
}

package kernel

import (
	"slices"
	"strings"
)

// Command returns a command line of trivium that an operator can paste into a POSIX shell. words holds
// the subcommand and its flags, each flag as one --name=value. No argument can pose as a flag or as
// shell syntax, so arguments may be names that a client chose.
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
	if tenant != "" && tenant != DefaultTenant {
		flags = append(flags, "--tenant="+tenant)
	}

	if slices.ContainsFunc(arguments, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		line = slices.Concat(line, flags, []string{"--"}, arguments)
	} else {
		line = slices.Concat(line, arguments, flags)
	}
	for i := range line {
		line[i] = quoteWord(line[i])
	}
	return strings.Join(line, " ")
}

func quoteWord(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:="
	if word != "" && strings.Trim(word, plain) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

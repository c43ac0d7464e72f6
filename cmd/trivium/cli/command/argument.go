package command

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/term"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/storage/textfile"
)

// Arguments parses NAME=VALUE pairs. A value that is valid JSON keeps its JSON type; any
// other value is a string.
func Arguments(pairs []string) (map[string]any, error) {
	args := map[string]any{}
	for _, pair := range pairs {
		name, text, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return nil, Usagef("--argument must be NAME=VALUE, not %q", pair)
		}
		var v any
		if json.Unmarshal([]byte(text), &v) == nil {
			args[name] = json.RawMessage(text)
			continue
		}
		args[name] = text
	}
	return args, nil
}

// ParseNodeHosts parses NODE[=HOST,...].
func ParseNodeHosts(arg string) (node string, names []string, err error) {
	node, list, given := strings.Cut(arg, "=")
	if n, err := strconv.ParseInt(node, 10, 32); err != nil || n < 1 || node != strconv.FormatInt(n, 10) {
		return "", nil, Usagef("%q is not NODE[=HOST,...]: NODE is a node ID of at least 1", arg)
	}

	for _, h := range strings.Split(list, ",") {
		h = strings.TrimSpace(h)
		if h != "" {
			names = append(names, h)
		}
	}
	if given && len(names) == 0 {
		return "", nil, Usagef("%q names no host", arg)
	}
	return node, names, nil
}

var plainWord = regexp.MustCompile(`^[\w./:,-]+$`)

// QuoteWord quotes text for a POSIX shell, if that is necessary.
func QuoteWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// ReadPassword prompts twice without echo if in is a terminal, and otherwise reads the
// first line of in.
func ReadPassword(in io.Reader, out io.Writer) (string, error) {
	f, ok := in.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		line, err := bufio.NewReader(textfile.NewReader(io.LimitReader(in, 64<<10))).ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return "", fmt.Errorf("read the password: %w", err)
		}
		return strings.TrimRight(line, "\r\n"), nil
	}

	var typed [2]string
	for i, prompt := range []string{"Password: ", "Repeat password: "} {
		fmt.Fprint(out, prompt)
		b, err := term.ReadPassword(int(f.Fd()))
		fmt.Fprintln(out)
		if err != nil {
			return "", fmt.Errorf("read the password: %w", err)
		}
		typed[i] = string(b)
	}

	if typed[0] != typed[1] {
		return "", apiclient.UsageError{Err: errors.New("the passwords do not match")}
	}
	return typed[0], nil
}

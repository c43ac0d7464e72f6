package pubsub

import (
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/trivium-mq/trivium/integration/support/seeds"
)

// readLines returns the line of each message that ReadJSON finds, and its error.
func readLines(t *testing.T, in io.Reader) (lines []int, err error) {
	out := make(chan Outgoing)
	go func() {
		defer close(out)
		err = ReadJSON(t.Context(), in, AMQP, &Target{}, out)
	}()
	for m := range out {
		lines = append(lines, m.line)
	}
	return lines, err
}

// jsonInput builds an input of messages and arrays of them, with random white space around each token.
type jsonInput struct {
	random *rand.Rand
	text   string
	lines  []int // on which the messages begin
}

func (j *jsonInput) addToken(token string) {
	spaces := []string{"", " ", "\n", "\r\n", "\n\n\t"}
	j.text += token + spaces[j.random.IntN(len(spaces))]
}

func (j *jsonInput) addMessage() {
	j.lines = append(j.lines, 1+strings.Count(j.text, "\n"))
	for _, token := range []string{"{", `"payload"`, ":", `"[a]"`, "}"} {
		j.addToken(token)
	}
}

func (j *jsonInput) addArray() {
	j.addToken("[")
	for i := range j.random.IntN(4) {
		if i > 0 {
			j.addToken(",")
		}
		j.addMessage()
	}
	j.addToken("]")
}

func TestWhiteSpaceChangesOnlyTheLinesOfMessages(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.Draw(t), 0))
	for range 500 {
		input := jsonInput{random: random}
		input.addToken("")
		for range random.IntN(5) {
			if random.IntN(2) == 0 {
				input.addArray()
			} else {
				input.addMessage()
			}
		}

		for _, in := range []io.Reader{strings.NewReader(input.text), iotest.OneByteReader(strings.NewReader(input.text))} {
			lines, err := readLines(t, in)
			if err != nil || !slices.Equal(lines, input.lines) {
				t.Fatalf("%q: got messages on the lines %v and the error %v, want %v and none", input.text, lines, err, input.lines)
			}
		}
	}
}

func TestBadJSONIsRefusedAtItsLine(t *testing.T) {
	const good = `{"payload":"a"}`
	for input, want := range map[string]string{
		"[" + good + ",\n[" + good + "]]": "line 2: a message must not be a JSON array",
		"[" + good + "\n" + good + "]":    "line 2: invalid character '{'",
		"[" + good + ",\n":                "line 2: the input ends in the middle",
		good + "\n" + `{"payload":"a`:     "line 2: the input ends in the middle",
		good + "\n]":                      "line 2: invalid character ']'",
		good + "\n}":                      "line 2: invalid character '}'",
		good + "\ntext":                   "line 2: invalid character 'e'",
	} {
		lines, err := readLines(t, strings.NewReader(input))
		if len(lines) != 1 || err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %d messages and the error %v, want 1 and %q", input, len(lines), err, want)
		}
	}
}

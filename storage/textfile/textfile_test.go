package textfile

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestOnlyAByteOrderMarkChangesTheText(t *testing.T) {
	for content, want := range map[string]string{
		"":                      "",
		"a":                     "a",
		"p\xe4ss\xff":           "p\xe4ss\xff", // not UTF-8
		"\xef\xbb\xbfpä":        "pä",
		"\xff\xfep\x00\xe4\x00": "pä",
		"\xfe\xff\x00p\x00\xe4": "pä",
		"a\xef\xbb\xbfb":        "a\uFEFFb",
	} {
		if got := string(Decode([]byte(content))); got != want {
			t.Errorf("Decode(%q): got %q, want %q", content, got, want)
		}
		if got, err := io.ReadAll(NewReader(strings.NewReader(content))); string(got) != want || err != nil {
			t.Errorf("read %q: got %q and the error %v, want %q", content, got, err, want)
		}
	}
}

func TestTextThatIsNotUTF8IsRefusedWithItsLine(t *testing.T) {
	for content, want := range map[string]string{
		"\xe4":                      "line 1: ",
		"a\r\nä\r\nK\xf6ln\r\n\xff": "line 3: ",
		"\xef\xbb\xbfa\n\xe4":       "line 2: ",
	} {
		if _, err := DecodeStrictly([]byte(content)); !errors.Is(err, ErrNotUTF8) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got the error %v, want ErrNotUTF8 after %q", content, err, want)
		}
	}
	if got, err := DecodeStrictly([]byte("\xff\xfep\x00\xe4\x00")); string(got) != "pä" || err != nil {
		t.Errorf("UTF-16: got %q and the error %v, want pä", got, err)
	}
}

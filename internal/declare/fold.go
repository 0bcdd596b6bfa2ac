package declare

import (
	_ "embed"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// collation is a family of collations that agree on which strings are equal.
type collation uint8

const (
	// uca is the Unicode Collation Algorithm at its first level, as in the default collations of MySQL 8 and
	// MariaDB 11. It also covers all that only ignore letter case or trailing blanks.
	uca collation = iota
	// general is utf8mb4_general_ci: ß equals s rather than ss, and all characters beyond U+FFFF are equal.
	general
	// swedish is latin1_swedish_ci, which was the default of MySQL and MariaDB: Ü equals Y, for example.
	swedish
)

// peculiar returns the character that stands for r, or -1 for none, where the collation differs from the rest of fold.
func (c collation) peculiar(r rune) rune {
	const iotaSubscript, spacingIotaSubscript = 0x345, 0x37A
	switch {
	case c == uca && r == spacingIotaSubscript, c == general && r == iotaSubscript:
		return 'ι'
	case c == uca && (r >= 0xFC5E && r <= 0xFC63 || r >= 0xFE70 && r <= 0xFE7E && r%2 == 0):
		return -1 // isolated Arabic vowel signs, whose decomposition has a blank
	case c == general && r == 'ß':
		return 's'
	case c == general && r > 0xFFFF:
		return utf8.RuneError
	case c == swedish && r <= unicode.MaxLatin1:
		if i := slices.Index([]rune("üåäæö"), unicode.ToLower(r)); i >= 0 {
			return rune(`y[\\]`[i])
		}
	}
	return r
}

// fold returns one text for all strings that a collation treats as equal. It ignores letter case, accents, width,
// invisible characters and trailing blanks. Nodes of different releases must derive a common key from one value,
// which they do because the value is also locked as written.
func fold(text string, c collation) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		return strings.TrimRight(strings.ToLower(text), " ")
	}
	var b strings.Builder
	variants := variants()
	// an accent, but case folding makes it the letter iota
	text = strings.ReplaceAll(norm.NFKD.String(strings.Map(c.peculiar, text)), "\u0345", "")
	for _, r := range norm.NFKD.String(cases.Fold().String(text)) {
		if r >= 'ァ' && r <= 'ヶ' {
			r += 'ぁ' - 'ァ'
		}
		switch base, has := variants[r]; {
		case has:
			b.WriteString(base)
		case unicode.IsSpace(r):
			b.WriteByte(' ')
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf, unicode.Cc):
		case unicode.IsDigit(r):
			b.WriteByte(digitValue(r))
		default:
			b.WriteRune(r)
		}
	}
	return strings.TrimRight(b.String(), " ")
}

// withoutLeadingVowels removes the vowels that Thai, Lao and related scripts write before their consonant. MariaDB's
// uca1400 collations sort such a vowel after the consonant, so both orders are equal. This is not part of fold, whose
// keys nodes of earlier releases must share.
func withoutLeadingVowels(folded string) string {
	return strings.TrimRight(strings.Map(func(r rune) rune {
		if r > unicode.MaxLatin1 && unicode.Is(unicode.Logical_Order_Exception, r) {
			return -1
		}
		return r
	}, folded), " ")
}

//go:embed variants.txt
var variantsFile string

// variants has the characters that collate as others, or as nothing, but have no Unicode decomposition into them.
var variants = sync.OnceValue(func() map[rune]string {
	all := map[rune]string{}
	for line := range strings.Lines(variantsFile) {
		line, _, _ = strings.Cut(line, "#")
		var characters []rune
		for field := range strings.FieldsSeq(line) {
			r, _ := strconv.ParseInt(field, 16, 32) // the tests compare the result with real collations
			characters = append(characters, rune(r))
		}
		if len(characters) > 0 {
			all[characters[0]] = string(characters[1:])
		}
	}
	return all
})

// digitValue returns the ASCII form of a decimal digit. Unicode encodes the digits of each script in order, and
// some scripts next to each other.
func digitValue(r rune) byte {
	zero := r
	for unicode.IsDigit(zero - 1) {
		zero--
	}
	return '0' + byte((r-zero)%10)
}

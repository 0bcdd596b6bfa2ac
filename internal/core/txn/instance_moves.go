package txn

import (
	"slices"
	"strings"
)

// Moves describes how put changes the addresses of the instance v, as in "from http://a:80 to http://b:80". It compares
// only the URLs that both have. It omits their paths, queries and credentials, which may be secret.
func (v *Service) Moves(put *Service) (moves []string) {
	compare := func(old, next string) {
		if old, next = origin(old), origin(next); old != "" && next != "" && old != next {
			if move := "from " + old + " to " + next; !slices.Contains(moves, move) {
				moves = append(moves, move)
			}
		}
	}
	compare(v.PrepareURL, put.PrepareURL)
	compare(v.CommitURL, put.CommitURL)
	compare(v.RollbackURL, put.RollbackURL)
	compare(v.StatusURL, put.StatusURL)
	compare(v.ExecuteURL, put.ExecuteURL)
	compare(v.InDoubtURL, put.InDoubtURL)
	compare(v.VoteURL, put.VoteURL)
	compare(v.BatchURL, put.BatchURL)
	for i := range put.Actions {
		if old := v.Action(put.Actions[i].Name); old != nil {
			compare(old.DoURL, put.Actions[i].DoURL)
			compare(old.UndoURL, put.Actions[i].UndoURL)
			compare(old.ValidateURL, put.Actions[i].ValidateURL)
			compare(old.RunURL, put.Actions[i].RunURL)
		}
	}
	return moves
}

// origin returns the scheme and host of a URL, or "" if it has none.
func origin(url string) string {
	scheme, rest, found := strings.Cut(url, "://")
	if !found {
		return ""
	}
	authority := rest[:strings.IndexAny(rest+"/", "/?#")]
	return scheme + "://" + authority[strings.LastIndex(authority, "@")+1:]
}

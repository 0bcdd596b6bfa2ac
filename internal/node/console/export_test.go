package console

// Forms returns the names of the pages that perform an action.
func Forms() (names []string) {
	for i := range pages {
		if pages[i].act != nil {
			names = append(names, pages[i].name)
		}
	}
	return names
}

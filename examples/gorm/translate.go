package shop

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"gorm.io/gorm"
)

// translate applies GORM's option TranslateError to an error of Assent's statements, such as a deferred constraint's.
func translate(db *gorm.DB, err error) error {
	translator, canTranslate := db.Dialector.(gorm.ErrorTranslator)
	cause, isFromServer := errors.AsType[*pgconn.PgError](err)
	if !db.TranslateError || !canTranslate || !isFromServer {
		return err
	}
	translated := translator.Translate(cause)
	for _, kind := range []error{gorm.ErrDuplicatedKey, gorm.ErrForeignKeyViolated, gorm.ErrCheckConstraintViolated} {
		if errors.Is(translated, kind) && !errors.Is(err, kind) {
			return fmt.Errorf("%w: %w", kind, err)
		}
	}
	return err
}

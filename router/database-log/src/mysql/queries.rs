//! The connection for queries, which the reader of the log shares with the checks beside it.

use std::io;
use std::time::Duration;

use changes::Table;
use changes::binlog::Answers;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::connection::{Connection, Rows, code};

/// The time after which a query counts as a lost connection.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of expressions in one `SELECT`.
const QUESTIONS_MAX: usize = 200;

pub(super) struct Queries(Mutex<Connection>);

impl Queries {
    pub(super) async fn new(connection: Connection) -> io::Result<Self> {
        let queries = Self(Mutex::new(connection));
        // The mode changes how literals are read, and what `SHOW CREATE TABLE` prints. The comment makes MySQL
        // 8.0.30 and later list the primary keys that it adds by itself.
        let settings = "SET sql_mode = '', autocommit = 1, sql_select_limit = 18446744073709551615 \
            /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";
        queries.rows(settings).await?;
        Ok(queries)
    }

    /// Runs a query and returns its rows. `None` is NULL.
    pub(super) async fn rows(&self, query: &str) -> io::Result<Rows> {
        let mut connection = self.0.lock().await;
        timeout(QUERY_TIMEOUT, connection.query(query)).await?
    }

    /// Runs a query and returns the names of its columns, and its rows.
    pub(super) async fn rows_with_names(&self, query: &str) -> io::Result<(Vec<String>, Rows)> {
        let mut connection = self.0.lock().await;
        timeout(QUERY_TIMEOUT, connection.query_with_names(query)).await?
    }

    /// Runs a query whose rows have at least `N` columns. NULL becomes the empty text.
    pub(super) async fn texts<const N: usize>(&self, query: &str) -> io::Result<Vec<[String; N]>> {
        let texts = |row: Vec<Option<String>>| {
            let mut values = row.into_iter();
            std::array::from_fn(|_| values.next().flatten().unwrap_or_default())
        };
        Ok(self.rows(query).await?.into_iter().map(texts).collect())
    }

    /// Runs a query that returns a single value.
    pub(super) async fn one(&self, query: &str) -> io::Result<String> {
        let text = self.rows(query).await?.into_iter().flatten().flatten().next();
        text.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// The names and sizes of the log's files. `None` if the user lacks the privilege to list them.
    pub(super) async fn log_files(&self) -> io::Result<Option<Rows>> {
        match self.rows("SHOW BINARY LOGS").await {
            Err(error) if code(&error).is_some() => Ok(None),
            files => files.map(Some),
        }
    }

    /// Lets the database print SQL expressions. Those that are NULL get no answer.
    pub(super) async fn answers(&self, mut questions: Vec<String>) -> io::Result<Answers> {
        questions.sort_unstable();
        questions.dedup();
        let mut answers = Answers::new();
        for questions in questions.chunks(QUESTIONS_MAX) {
            let row = self.rows(&format!("SELECT {}", questions.join(", "))).await?;
            let pairs = questions.iter().zip(row.into_iter().flatten());
            answers.extend(pairs.filter_map(|(question, text)| Some((question.clone(), text?))));
        }
        Ok(answers)
    }
}

/// The database and the name of a table, as SQL strings.
pub(super) fn literals(table: &Table) -> [String; 2] {
    std::array::from_fn(|place| {
        let part = table.parts.get(place).map(String::as_str).unwrap_or_default();
        format!("'{}'", part.replace('\\', "\\\\").replace('\'', "''"))
    })
}

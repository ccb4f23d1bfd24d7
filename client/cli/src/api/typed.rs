//! Requests to the routes whose types are in `conclave-routes`.

use conclave_routes::{Call, Method, ResponseData, UNEXPECTED};
use conclave_sdk::Operation;

use super::Api;
use crate::{Failure, Format, Output, Response};

/// The response of a typed route.
pub(crate) struct Typed<T> {
    pub(crate) data: T,
    /// What the server sent. `-format=json` prints this, so that it has a newer server's fields too.
    pub(crate) response: Response,
}

impl Api {
    /// Sends a request to a typed route. `action` describes it in errors.
    pub(crate) async fn send<T: ResponseData>(
        &self,
        action: &str,
        call: &Call<T>,
    ) -> Result<Typed<T>, Failure> {
        let path =
            [call.path.as_str(), if call.method == Method::List { "/" } else { "" }].concat();
        let operation = Operation::of(call.method);
        Typed::new(self.call(action, operation, &path, &call.query(), call.body()).await?)
    }

    /// Like [`send`](Self::send), but a 404 gives `None`.
    pub(crate) async fn find<T: ResponseData>(
        &self,
        call: &Call<T>,
    ) -> Result<Option<Typed<T>>, Failure> {
        let response = self.fetch(Operation::of(call.method), &call.path, &call.query()).await;
        self.optional(response)?.map(Typed::new).transpose()
    }
}

impl<T: ResponseData> Typed<T> {
    /// Parses the response's data.
    pub(crate) fn new(response: Response) -> Result<Self, Failure> {
        let data = T::parse(&response.data).ok_or_else(|| Failure::Server(UNEXPECTED.into()))?;
        Ok(Self { data, response })
    }
}

impl<T> Typed<T> {
    /// The response as a document, or as `table` renders its data.
    pub(crate) fn show(
        &self,
        format: Format,
        table: impl FnOnce(&T) -> String,
    ) -> Result<Output, Failure> {
        if format.is_table() {
            return Ok(Output::new(table(&self.data)).with_notes(&self.response.warning_text()));
        }
        self.response.show(format, None)
    }
}

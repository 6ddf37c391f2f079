//! The actions on a user's access keys. They never reach a key without a user.

use cairn_store::administration::AccessKeyInfo;
use cairn_store::api::Author;
use cairn_store::entities::{Entity, missing_key};
use cairn_types::WallTime;
use cairn_types::records::EntityKind;

use super::Call;
use super::xml::{self, Content, Items};
use crate::error::{S3Error, S3Result, code};
use crate::sts::invalid;
use crate::xml::writer::XmlWriter;

fn write_key(writer: &mut XmlWriter, key: &AccessKeyInfo) {
    writer.optional("UserName", key.user.as_deref());
    writer.text("AccessKeyId", &key.access_key_id);
    writer.text("Status", if key.enabled { "Active" } else { "Inactive" });
    xml::time(writer, "CreateDate", WallTime(key.created_ms));
}

impl Call<'_> {
    /// Consumes the last parameter, `UserName`. A user may omit it, and can name no other user (A6).
    pub(super) async fn named_user(&mut self) -> S3Result<Entity> {
        let own = self.key.user.as_deref();
        let named = self.parameters.optional("UserName")?;
        self.parameters.finish()?;
        let name = named.or(own.map(|own| own.name.as_str()));
        let name = name.ok_or_else(|| invalid("Must specify userName when calling with non-User credentials."))?;
        let denied = || S3Error::with_message(&code::ACCESS_DENIED, "A user can manage only their own access keys.");
        if own.is_some_and(|own| !own.name.eq_ignore_ascii_case(name)) {
            return Err(denied());
        }
        // The key's cached user name may just have passed to another user, so compare the IDs too.
        let user = self.entities.find(EntityKind::User, name).await?;
        if own.is_none_or(|own| own.id == user.unique_id()) { Ok(user) } else { Err(denied()) }
    }

    /// Consumes the last parameters, `AccessKeyId` and `UserName`. A key that manages users needs only the first.
    async fn named_key(&mut self) -> S3Result<AccessKeyInfo> {
        let id = self.parameters.required("AccessKeyId")?;
        // `finish` fails if a parameter is left. That must be `UserName`, because `named_user` rejects any other.
        let needs_user = self.key.user.is_some() || self.parameters.finish().is_err();
        let user = if needs_user { Some(self.named_user().await?.id) } else { None };
        let key = self.entities.key(id).await?;
        if user.is_none() || user == key.details.origin.user() { Ok(key) } else { Err(missing_key(id).into()) }
    }

    pub(super) async fn create_key(&mut self, author: &Author) -> S3Result<Content> {
        let user = self.named_user().await?;
        let (key, credentials) = self.entities.create_key(author, &user, format!("key {}", self.key.access_key_id)).await?;
        let content = Content::of(move |writer| {
            xml::within(writer, "AccessKey", |writer| {
                write_key(writer, &key);
                writer.bytes("SecretAccessKey", credentials.secret.expose());
            });
        });
        Ok(Content { created_key: Some(credentials.access_key_id), ..content })
    }

    pub(super) async fn list_keys(&mut self) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let user = self.named_user().await?;
        let keys = self.entities.keys(user.id).await?;
        Ok(Items::page(keys, paging, |key| key.access_key_id.clone()).content("AccessKeyMetadata", write_key))
    }

    pub(super) async fn update_key(&mut self, author: &Author) -> S3Result<Content> {
        let status = self.parameters.choice("Status", &["Active", "Inactive"])?;
        let is_active = status.ok_or_else(|| invalid("The request must have the parameter Status."))? == "Active";
        let key = self.named_key().await?;
        self.entities.set_key_state(author, &key, is_active, self.key.user.is_some()).await?;
        Ok(Content::empty())
    }

    pub(super) async fn delete_key(&mut self, author: &Author) -> S3Result<Content> {
        let key = self.named_key().await?;
        self.entities.delete_key(author, &key).await?;
        Ok(Content::empty())
    }

    pub(super) async fn last_use(&mut self) -> S3Result<Content> {
        let key = self.named_key().await?;
        Ok(Content::of(move |writer| {
            writer.optional("UserName", key.user.as_deref());
            xml::within(writer, "AccessKeyLastUsed", |writer| {
                if let Some(time) = key.details.last_used {
                    xml::time(writer, "LastUsedDate", time);
                }
                // Cairn records only the time.
                writer.text("ServiceName", "N/A");
                writer.text("Region", "N/A");
            });
        }))
    }
}
